package locktest_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/v9"

	"github.com/lock/lock"
)

// A claim that is never released simulates a crashed holder on miniredis.
func Example_miniredis() {
	server, err := miniredis.Run() // in a test, miniredis.RunT(t)
	if err != nil {
		log.Fatal(err)
	}
	defer server.Close()
	rdb := redis.NewClient(&redis.Options{Addr: server.Addr()})
	defer rdb.Close()
	ctx, locker := context.Background(), lock.New(rdb)
	work := func(context.Context) error { return nil }

	if _, err := locker.TryClaim(ctx, "job", "", 10*time.Second); err != nil {
		log.Fatal(err)
	}
	fmt.Println("held before the expiry:", errors.Is(locker.TryDo(ctx, "job", work), lock.ErrHeld))
	server.FastForward(11 * time.Second)
	fmt.Println("error after the expiry:", locker.TryDo(ctx, "job", work))

	if err := locker.Wait(ctx); err != nil {
		log.Fatal(err)
	}
	// Output:
	// held before the expiry: true
	// error after the expiry: <nil>
}
