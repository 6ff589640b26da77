package lock_test

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock"
)

type oauthToken struct {
	Access, Refresh string
	Expiry          time.Time
	Pending         bool   // Refresh may have reached the provider
	Attempt         string // random, so that a delayed write cannot match a later value
}

func (t oauthToken) MarshalBinary() ([]byte, error)     { return json.Marshal(t) }
func (t *oauthToken) UnmarshalBinary(data []byte) error { return json.Unmarshal(data, t) }
func (t oauthToken) fresh() bool                        { return time.Until(t.Expiry) > time.Minute }

type tokenStore struct {
	rdb    redis.UniversalClient
	locker *lock.Locker

	// exchange sends a refresh token to the provider, once. Only the dial and the TLS
	// handshake may time out, or a pause of the process loses the reply. It must wrap
	// errUnused if either of those fails, or if the provider turns the request away
	// unprocessed, as with a 401 or 429. A 503 usually means that too, but a gateway
	// can send one after the token was used, and a retry then revokes the grant.
	exchange func(ctx context.Context, refresh string) (oauthToken, error)
}

var (
	errUnused  = errors.New("the provider has not used the token")
	errPending = errors.New("a refresh is unfinished; if this persists, the tenant must authorize again")
)

// access returns the tenant's access token. It is safe to call again after any error.
// A refresh ignores ctx. At shutdown, wait for it for as long as you can.
func (s *tokenStore) access(ctx context.Context, tenant string) (string, error) {
	key, t := "token:"+tenant, oauthToken{}
	if err := s.rdb.Get(ctx, key).Scan(&t); err != nil || t.fresh() {
		return t.Access, err
	}
	// WithMaxHold frees the name if exchange hangs. Pending still protects the token.
	err := s.locker.With(lock.WithMaxHold(time.Minute)).Do(ctx, key, func(ctx context.Context) (err error) {
		t, err = s.refresh(context.WithoutCancel(ctx), key)
		return err
	})
	return t.Access, err
}

// refresh has no timeout, because giving up halfway would lose the token.
func (s *tokenStore) refresh(ctx context.Context, key string) (t oauthToken, err error) {
	old := s.rdb.Get(ctx, key)
	if err := old.Scan(&t); err != nil || t.fresh() {
		return t, err
	} else if t.Pending {
		return t, errPending
	}
	t.Pending, t.Attempt = true, rand.Text()
	pending := t
	// store replaces only the old or the pending value, so it is safe to repeat.
	store := func(next oauthToken) bool {
		const script = `local value = redis.call('GET', KEYS[1])
			if value ~= ARGV[1] and value ~= ARGV[2] then return 0 end
			redis.call('SET', KEYS[1], ARGV[3])
			return 1`
		for ; ; time.Sleep(time.Second) {
			stored, err := s.rdb.Eval(ctx, script, []string{key}, old.Val(), pending, next).Bool()
			if err == nil {
				return stored
			}
			log.Printf("storing %s: %v", key, err)
		}
	}
	if !store(pending) {
		return t, errors.New("the token has changed; try again")
	}
	next, err := s.exchange(ctx, t.Refresh)
	switch {
	case err == nil:
		t.Access, t.Refresh, t.Expiry = next.Access, cmp.Or(next.Refresh, t.Refresh), next.Expiry
	case !errors.Is(err, errUnused):
		return t, fmt.Errorf("%w: %w", errPending, err)
	}
	t.Pending = false
	store(t) // false means that this value, or a newer one, is already there
	return t, err
}

// A provider issues a new refresh token at each refresh, and revokes the grant if
// one is used twice. The lock makes callers wait for a refresh instead of failing.
// The flag Pending keeps the token from being sent twice, even if the lock is lost.
//
// Give exchange an http.Client that has no Timeout, follows no redirects and sets
// DisableKeepAlives, because a request on a stale connection has an unknown outcome.
// With golang.org/x/oauth2, also set Endpoint.AuthStyle, or a failed request is resent.
//
// Pending stays set if the process is killed during a refresh, or if exchange fails
// without errUnused, because nobody knows whether the token was used. Once that call
// or its process has ended, an operator can clear Pending to try the token again. If it
// was used, that revokes the grant, whose new token was lost anyway. The tenant must
// then authorize again, and you overwrite the key with the new token.
//
// Redis must persist its data and must not evict. A failover can still discard
// Pending or the new token, and the old token is then sent twice. If you cannot
// accept that, keep the token in SQL.
func Example_tokenRefresh() {
	rdb, stop := newClient()
	defer stop()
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
