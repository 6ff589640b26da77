// Command transfer moves money between balances in Redis. It reads transfers from
// a stream, and applies each ID once, even if workers crash or messages repeat.
// Start any number of workers. They do not keep the transfers in order. On SIGTERM
// or Ctrl-C, a worker finishes its current transfers and exits. It refuses to start
// if Redis may evict keys.
//
//	REDIS_URL=redis://localhost:6379 go run ./examples/transfer
//
// In another terminal, open two accounts, send a transfer and read the result:
//
//	redis-cli MSET '{bank}:balance:alice' 100 '{bank}:balance:bob' 0
//	redis-cli XADD '{bank}:transfers' '*' id t1 from alice to bob amount 30
//	redis-cli MGET '{bank}:outcome:t1' '{bank}:balance:alice' '{bank}:balance:bob'
//
// On a cluster, use redis.ParseClusterURL, redis.NewClusterClient and redis-cli -c.
// Also set options.ClusterStateReloadInterval to 2 * time.Second, or the worker's own
// commands keep going to a failed primary for up to a minute.
package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log"
	"math"
	"os"
	"os/signal"
	"strconv"
	"sync"
	"syscall"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock"
)

const (
	prefix      = "{bank}:"            // the hash tag puts all keys in one slot of a cluster
	stream      = prefix + "transfers" // trim it yourself, but only of acknowledged messages
	group       = "workers"            // also the consumer name, which all workers share
	keepOutcome = 7 * 24 * time.Hour   // longer than any redelivery, or any retry by the sender
	timeLimit   = 15 * time.Second     // for one attempt; it outlasts the lock of a dead worker
)

var (
	takeoverAfter = timeLimit + 5*time.Second // until an unacknowledged message is tried again
	pollInterval  = time.Second
)

func main() {
	options, err := redis.ParseURL(os.Getenv("REDIS_URL"))
	if err != nil { // not logged, because it may quote the password
		log.Fatal("set REDIS_URL to a URL such as redis://localhost:6379")
	}
	options.ContextTimeoutEnabled = true
	rdb := redis.NewClient(options)
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := checkEviction(ctx, rdb); err != nil {
		log.Fatal(err)
	}
	run(ctx, &worker{rdb: rdb, locker: lock.New(rdb), approve: approve})
}

type worker struct {
	rdb     redis.UniversalClient
	locker  *lock.Locker
	approve func(ctx context.Context, idempotencyKey string, t transfer) (bool, error)
	cursor  string // where takeOver continues its search
}

// run handles messages until ctx ends. Takeovers have their own loop, so that
// messages that keep failing do not hold up new ones.
func run(ctx context.Context, w *worker) {
	var loops sync.WaitGroup
	loops.Go(func() { w.consume(ctx, w.readNew) })
	loops.Go(func() { w.consume(ctx, w.takeOver) })
	loops.Wait()
	ctx, cancel := context.WithTimeout(context.Background(), 15*time.Second) // longer than the TTL
	defer cancel()
	if err := w.locker.Wait(ctx); err != nil { // lets background releases finish
		log.Print("a lock may stay held until its TTL expires: ", err)
	}
}

func (w *worker) consume(ctx context.Context, next func(context.Context) ([]redis.XMessage, error)) {
	for ctx.Err() == nil {
		messages, err := next(ctx)
		if redis.HasErrorPrefix(err, "NOGROUP") { // this is the first use, or Redis has lost its data
			if err = w.rdb.XGroupCreateMkStream(ctx, stream, group, "0").Err(); err == nil {
				continue
			}
		}
		if err == redis.Nil || redis.HasErrorPrefix(err, "BUSYGROUP") {
			continue
		} else if err != nil && ctx.Err() == nil {
			log.Print("reading the stream: ", err)
		}
		for _, m := range messages {
			if err := w.handle(context.WithoutCancel(ctx), m); err != nil { // a shutdown lets it finish
				log.Printf("message %s is tried again unless it was acknowledged: %v", m.ID, err)
			}
		}
		if len(messages) == 0 {
			select {
			case <-time.After(pollInterval):
			case <-ctx.Done():
			}
		}
	}
}

// readNew waits for a message that no worker has received yet. If none comes, the error is redis.Nil.
func (w *worker) readNew(ctx context.Context) ([]redis.XMessage, error) {
	streams, err := w.rdb.XReadGroup(ctx, &redis.XReadGroupArgs{
		Streams: []string{stream, ">"}, Group: group, Consumer: group, Count: 1, Block: pollInterval,
	}).Result()
	if err != nil {
		return nil, err
	}
	return streams[0].Messages, nil
}

// takeOver looks for a message whose worker has died or failed.
func (w *worker) takeOver(ctx context.Context) (messages []redis.XMessage, err error) {
	messages, w.cursor, err = w.rdb.XAutoClaim(ctx, &redis.XAutoClaimArgs{
		Stream: stream, Group: group, Consumer: group, MinIdle: takeoverAfter, Start: cmp.Or(w.cursor, "0"), Count: 1,
	}).Result()
	return messages, err
}

// handle reports a message's outcome and acknowledges it. It is safe to repeat after any error.
func (w *worker) handle(ctx context.Context, m redis.XMessage) error {
	ctx, cancel := context.WithTimeout(ctx, timeLimit)
	defer cancel()
	t, err := parse(m)
	if err != nil { // every delivery gives the same result, so it is only logged
		log.Printf("transfer %.100q: refused: %v", t.id, err)
		return w.rdb.XAck(ctx, stream, group, m.ID).Err()
	}
	keys := []string{prefix + "outcome:" + t.id, prefix + "balance:" + t.from, prefix + "balance:" + t.to}
	return w.locker.DoAll(ctx, []string{"account:" + t.from, "account:" + t.to}, func(ctx context.Context) error {
		approved, err := w.approve(ctx, t.id, t) // before Watch, which keeps a connection
		if err != nil {
			return fmt.Errorf("asking for approval: %w", err)
		}
		return w.rdb.Watch(ctx, func(tx *redis.Tx) error {
			outcome, err := apply(ctx, tx, keys, t.amount, approved)
			if err != nil {
				return err
			}
			log.Printf("transfer %q: %s", t.id, outcome)
			// Through tx, this reaches the same server as the transaction. A failover that
			// discards the transaction then also discards the acknowledgement.
			return tx.XAck(ctx, stream, group, m.ID).Err()
		}, keys...)
	})
}

// approve stands in for a call to another service, such as a fraud check. The call
// can be repeated, and the transfer can still be refused after it.
func approve(_ context.Context, idempotencyKey string, t transfer) (bool, error) {
	log.Printf("approving %d from %q, with the idempotency key %q", t.amount, t.from, idempotencyKey)
	return true, nil
}

type transfer struct {
	id, from, to string
	amount       int64
}

func parse(m redis.XMessage) (transfer, error) {
	field := func(name string) string { text, _ := m.Values[name].(string); return text }
	amount, err := strconv.ParseInt(field("amount"), 10, 64)
	t := transfer{id: field("id"), from: field("from"), to: field("to"), amount: amount}
	switch {
	case min(len(t.id), len(t.from), len(t.to)) == 0, max(len(t.id), len(t.from), len(t.to)) > 100:
		return t, fmt.Errorf("message %s needs the fields id, from and to, of 1 to 100 bytes", m.ID)
	case err != nil || amount <= 0:
		return t, errors.New("the amount is not a positive 64-bit integer")
	case t.from == t.to: // the second write would replace the first, and create money
		return t, errors.New("the accounts are the same")
	}
	return t, nil
}

// apply stores an outcome in keys[0] unless it has one, and moves amount from keys[1] to keys[2]
// if it may. tx must watch all three, so that the write fails if what was read has changed.
func apply(ctx context.Context, tx *redis.Tx, keys []string, amount int64, approved bool) (outcome string, err error) {
	values, err := tx.MGet(ctx, keys...).Result()
	if err != nil {
		return "", err
	}
	if earlier, ok := values[0].(string); ok {
		return earlier + " (repeated)", nil
	}
	from, fromErr := strconv.ParseInt(fmt.Sprint(values[1]), 10, 64)
	to, toErr := strconv.ParseInt(fmt.Sprint(values[2]), 10, 64)
	_, err = tx.TxPipelined(ctx, func(p redis.Pipeliner) error {
		switch {
		case !approved:
			outcome = "refused: not approved"
		case fromErr != nil || toErr != nil: // the key is missing, or is no balance
			outcome = "refused: unknown account"
		case from < amount:
			outcome = "refused: too little money"
		case to > math.MaxInt64-amount:
			outcome = "refused: the balance would overflow"
		default:
			outcome = "applied"
			p.Set(ctx, keys[1], from-amount, redis.KeepTTL)
			p.Set(ctx, keys[2], to+amount, redis.KeepTTL)
		}
		p.Set(ctx, keys[0], outcome, keepOutcome) // a refusal too, or a repeat could succeed later
		return nil
	})
	return outcome, err
}
