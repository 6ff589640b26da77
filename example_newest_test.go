package lock_test

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/v9"

	"github.com/lock/lock"
)

var errInterrupted = errors.New("interrupted by a newer request or the stop button")

type newestWins struct {
	rdb    redis.UniversalClient
	locker *lock.Locker
}

// do is like Locker.Do, but first interrupts the earlier calls for name, in any process.
func (n newestWins) do(ctx context.Context, name string, fn func(context.Context) error) error {
	id, err := n.interrupt(ctx, name)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	check := func() { // an error or a missing key is no reason to stop
		if newest, err := n.rdb.Get(redis.WithoutCache(ctx), n.key(name)).Result(); err == nil && newest != id {
			cancel(errInterrupted)
		}
	}
	go func() {
		for ctx.Err() == nil {
			select {
			case <-time.After(250 * time.Millisecond):
				check()
			case <-ctx.Done():
			}
		}
	}()
	return n.locker.Do(ctx, name, func(ctx context.Context) error {
		if check(); ctx.Err() != nil { // a newer call may have had the lock first
			return context.Cause(ctx)
		}
		return fn(ctx)
	})
}

// interrupt cancels the running and waiting calls for name, by storing an ID that none of them has.
func (n newestWins) interrupt(ctx context.Context, name string) (id string, err error) {
	id = rand.Text()
	return id, n.rdb.Set(ctx, n.key(name), id, time.Minute).Err()
}

func (n newestWins) key(name string) string { return "newest:" + n.locker.Key(name) }

// A chat service streams one reply at a time in each conversation. A newer message or the
// stop button cancels the running reply within half a second, whichever process receives it.
// The lock keeps the next reply from starting until that one has returned.
//
// Each request stores a random ID, and cancels its own context when it finds another ID there.
// The newest request is the one whose ID reaches Redis last. While Redis is full or down, new
// requests and the stop button return an error.
//
// An interruption can come during a commit, so send your SQL writes through inTx:
// https://github.com/lock/lock/blob/main/docs/recipes.md#a-sql-transaction
//
// Have your function return context.Cause(ctx), which is errInterrupted after an interruption.
// Each call reads the ID four times a second. Do not use a client that reads from replicas.
//
// Set WithMaxWait a few seconds above the TTL. A request has to wait for about a TTL if the
// previous holder has crashed, or if Redis has restarted without its data.
func Example_newestRequestWins() {
	server, err := miniredis.Run() // an in-memory Redis, for the example
	if err != nil {
		panic(err)
	}
	defer server.Close()
	rdb := redis.NewClient(&redis.Options{Addr: server.Addr(), ContextTimeoutEnabled: true})
	defer rdb.Close()
	ctx := context.Background()
	replies := newestWins{rdb, lock.New(rdb, lock.WithMaxWait(15*time.Second))}

	var requests sync.WaitGroup
	for _, message := range []string{"first", "second"} {
		streaming := make(chan struct{})
		requests.Go(func() {
			_ = replies.do(ctx, "chat:7", func(ctx context.Context) error {
				fmt.Println("replying to the", message, "message")
				close(streaming)
				<-ctx.Done() // a long reply
				fmt.Println(context.Cause(ctx))
				return context.Cause(ctx)
			})
		})
		<-streaming
	}
	if _, err := replies.interrupt(ctx, "chat:7"); err != nil { // the stop button
		panic(err)
	}
	requests.Wait()
	// Output:
	// replying to the first message
	// interrupted by a newer request or the stop button
	// replying to the second message
	// interrupted by a newer request or the stop button
}
