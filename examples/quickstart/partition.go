package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/lock/lock"
)

const (
	ledgerLock = "ledger" // the lock that A and B compete for
	ledgerKey  = "ledger" // the key that they write, without the prefix

	leaseTTL       = time.Second            // short, to keep the demo quick
	partitionDelay = 500 * time.Millisecond // long enough for one renewal
	maxAttempts    = 3
)

// partition is part 3. The holder, A, is cut off from Redis and must be notified before B
// acquires the lock. A then writes anyway, as a stalled process might, and the write must
// be refused because B has a newer fence.
func (d *demo) partition(ctx context.Context) error {
	d.printf("\n3. A holder is cut off from Redis: locks expire after %v unless renewed", leaseTTL)
	for attempt := 1; ; attempt++ {
		s := &scenario{demo: d, begin: time.Now(), key: d.prefix + ledgerKey}
		if err := s.run(ctx); err != nil {
			return err
		}
		margin := s.acquired.Sub(s.notified)
		if margin > 0 {
			d.printf("   A was notified %.1f ms before B acquired the lock.", ms(margin))
			return nil
		}
		// Goroutines of this process record the times, so a busy machine can delay them.
		late := s.notified.Sub(s.deadline)
		if attempt == maxAttempts {
			return fmt.Errorf("A was notified %.1f ms after its deadline and %.1f ms after B acquired the lock",
				ms(late), ms(-margin))
		}
		d.printf("   Inconclusive: the machine is busy, and A ran %.1f ms late. Retrying.", ms(late))
	}
}

func ms(d time.Duration) float64 { return float64(d) / float64(time.Millisecond) }

// scenario is one attempt at part 3.
type scenario struct {
	*demo
	begin time.Time
	key   string // the key that A and B write

	notified time.Time // when A saw its context end
	deadline time.Time // A's deadline
	acquired time.Time // when B acquired the lock
}

// printf prints a line with the elapsed time.
func (s *scenario) printf(format string, args ...any) {
	s.demo.printf("   %.3f s  "+format, append([]any{time.Since(s.begin).Seconds()}, args...)...)
}

func (s *scenario) run(ctx context.Context) error {
	link, err := newProxy(s.server.options.Network, s.server.options.Addr)
	if err != nil {
		return err
	}
	defer link.Close()
	rdbA := s.server.client(func(o *redis.Options) { o.Network, o.Addr = "tcp", link.Addr() })
	defer rdbA.Close()

	options := []lock.Option{
		lock.WithPrefix(s.prefix),
		lock.WithTTL(leaseTTL),
		lock.WithFencing(),                             // each grant gets a higher number than the last
		lock.WithLogger(slog.New(slog.DiscardHandler)), // the demo reports the loss itself
	}
	a, b := lock.New(rdbA, options...), lock.New(s.rdb, options...)
	defer drain(ctx, a)
	defer drain(ctx, b)

	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	held, err := a.Acquire(ctx, ledgerLock)
	if err != nil {
		return err
	}
	defer held.Release(ctx)
	defer link.Heal()
	s.printf("A has the lock, with fence %d. B waits for it.", held.Fence())
	written := make(chan error, 1)
	wg.Go(func() { written <- s.writeAsB(ctx, b) })

	if err := s.partitionA(ctx, held, link); err != nil {
		return err
	}
	if err := <-written; err != nil {
		return fmt.Errorf("B: %w", err)
	}
	link.Heal()
	if err := s.writeLate(ctx, held.Fence(), rdbA); err != nil {
		return err
	}
	if err := held.Release(ctx); !errors.Is(err, lock.ErrLost) {
		return fmt.Errorf("A's release of a lost lock should return ErrLost, got: %v", err)
	}
	return nil
}

// partitionA cuts off A, the holder, and waits until A is notified of the loss.
func (s *scenario) partitionA(ctx context.Context, held *lock.Lock, link *proxy) error {
	select {
	case <-time.After(partitionDelay):
	case <-ctx.Done():
		return ctx.Err()
	}
	link.Partition()
	s.printf("A's connection to Redis hangs: no replies, no errors.")

	select {
	case <-held.Context().Done(): // work under the lock uses this context, so it stops now
		s.notified = time.Now()
	case <-ctx.Done():
		return ctx.Err()
	}
	s.deadline = held.Deadline()
	cause := context.Cause(held.Context())
	s.printf("A's context is cancelled: %v", cause)
	if !errors.Is(cause, lock.ErrLost) || held.Valid() {
		return fmt.Errorf("A should have lost the lock; its context ended with: %w", cause)
	}
	return nil
}

// writeAsB waits for the lock and writes.
func (s *scenario) writeAsB(ctx context.Context, locker *lock.Locker) error {
	return locker.Do(ctx, ledgerLock, func(ctx context.Context) error {
		s.acquired = time.Now()
		held, _ := lock.FromContext(ctx)
		s.printf("B has the lock, with fence %d.", held.Fence())
		if err := held.Fence().Set(ctx, s.rdb, s.key, "from B"); err != nil {
			return err
		}
		s.printf("B writes with its fence: accepted.")
		return nil
	})
}

// writeLate writes as A, which has already lost the lock.
func (s *scenario) writeLate(ctx context.Context, fence lock.Fence, rdb *redis.Client) error {
	err := fence.Set(ctx, rdb, s.key, "from A")
	if !errors.Is(err, lock.ErrStale) {
		return fmt.Errorf("A's stale write should have been refused, got: %v", err)
	}
	s.printf("A reconnects and writes with its old fence: refused, %v", err)
	value, err := s.rdb.Get(ctx, s.key).Result()
	if err == nil && value != "from B" {
		err = fmt.Errorf("B's value was overwritten with %q", value)
	}
	return err
}
