package lock_test

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"log"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/v9"

	"github.com/lock/lock"
)

type oauthToken struct {
	Access, Refresh string
	Expiry          time.Time
}

func (t oauthToken) MarshalBinary() ([]byte, error)     { return json.Marshal(t) }
func (t *oauthToken) UnmarshalBinary(data []byte) error { return json.Unmarshal(data, t) }
func (t oauthToken) fresh() bool                        { return time.Until(t.Expiry) > time.Minute }

type tokenStore struct {
	rdb      redis.UniversalClient
	locker   *lock.Locker
	exchange func(ctx context.Context, refresh string) (oauthToken, error) // calls the provider
}

// access returns the tenant's access token. After an error, call it again soon.
func (s *tokenStore) access(ctx context.Context, tenant string) (string, error) {
	key, t := "token:"+tenant, oauthToken{}
	if err := s.rdb.Get(ctx, key).Scan(&t); err != nil || t.fresh() {
		return t.Access, err
	}
	err := s.locker.With(lock.WithTTL(3*time.Minute)).Do(ctx, key, func(ctx context.Context) error {
		old := s.rdb.Get(ctx, key)
		if err := old.Scan(&t); err != nil || t.fresh() {
			return err
		}
		ctx = context.WithoutCancel(ctx) // giving up from here on would lose the token
		next, err := s.exchange(ctx, t.Refresh)
		if err != nil {
			return err
		}
		t = oauthToken{next.Access, cmp.Or(next.Refresh, t.Refresh), next.Expiry}
		// The comparison keeps a late write from replacing a newer token.
		const replace = `if redis.call('GET', KEYS[1]) == ARGV[1] then redis.call('SET', KEYS[1], ARGV[2]) end return 1`
		for ; ; time.Sleep(time.Second) {
			if err = s.rdb.Eval(ctx, replace, []string{key}, old.Val(), t).Err(); err == nil {
				return nil
			}
			log.Printf("storing %s: %v", key, err)
		}
	})
	return t.Access, err
}

// A provider issues a new refresh token at each refresh, and revokes the grant if
// one is used twice. So the lock is held until the new token is stored, and its TTL
// of three minutes covers a pause of the process or of Redis of up to one minute.
// After a longer pause, the token may be used twice. After a crash, the tenant waits
// for that TTL.
//
// Give exchange an http.Client whose Timeout is as long as the TTL, because a pause of the
// process that outlasts the Timeout loses the reply. At shutdown, wait for access to return.
//
// If a refresh fails, the next call sends the same token again. That succeeds if the
// provider has not used the token. Do not count on a provider's short window for reuse,
// because a reply that hangs can outlast it. After invalid_grant, every call would send
// the revoked token again, so delete the key unless it already has a newer token. Then
// have the tenant authorize again.
//
// Use the basic Locker. A strict one would need a grace period as long as the TTL, and
// would then refresh no token for three minutes after each restart or failover.
//
// Redis must persist its data and must not evict. A failover can still discard the
// lock or the new token, and so get the grant revoked. If you cannot accept that, keep
// the token in SQL.
func Example_tokenRefresh() {
	server, err := miniredis.Run() // an in-memory Redis, for the example
	if err != nil {
		panic(err)
	}
	defer server.Close()
	rdb := redis.NewClient(&redis.Options{Addr: server.Addr(), ContextTimeoutEnabled: true})
	defer rdb.Close()
	ctx := context.Background()
	tokens := &tokenStore{
		rdb: rdb, locker: lock.New(rdb, lock.WithMaxWait(5*time.Second)),
		exchange: func(_ context.Context, refresh string) (oauthToken, error) {
			fmt.Println("exchanging", refresh)
			return oauthToken{Access: "access-2", Refresh: "refresh-2", Expiry: time.Now().Add(time.Hour)}, nil
		},
	}

	expired := oauthToken{Access: "access-1", Refresh: "refresh-1", Expiry: time.Now()}
	if err := rdb.Set(ctx, "token:acme", expired, 0).Err(); err != nil {
		fmt.Println(err)
		return
	}
	fmt.Println(tokens.access(ctx, "acme"))
	fmt.Println(tokens.access(ctx, "acme"))
	// Output:
	// exchanging refresh-1
	// access-2 <nil>
	// access-2 <nil>
}
