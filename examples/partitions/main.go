// Command partitions spreads a fixed set of partitions evenly over any number of workers.
// Start several, and stop one with Ctrl-C: the others take over its partitions.
//
//	REDIS_URL=redis://localhost:6379 PARTITIONS=64 go run ./examples/partitions
//
// Each worker registers in a sorted set once a second, computes its share from the list of
// members, and locks each partition in that share. The list only balances the load. If workers
// disagree about it, the locks still give each partition at most one owner.
//
// A worker finishes its current batch and saves the checkpoint before it gives up a partition,
// so a rolling deployment repeats no batch. Allow a worker at least batchTimeout plus ttl to shut
// down. On Kubernetes, set terminationGracePeriodSeconds.
//
// Set PARTITIONS to the same value in every worker. Make your batches safe to repeat, because one
// runs again if a crash, an outage or a lost lock keeps its checkpoint from being saved. A worker
// whose batches keep failing keeps its partitions, so alert on the errors in its log.
//
// The checkpoints are in Redis, so turn on its append-only file, and turn off eviction. Otherwise
// partitions can start again from zero. If the primary can fail over, also make the changes that
// the package comment of examples/leader describes.
//
// On a cluster, use redis.ParseClusterURL and redis.NewClusterClient.
package main

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"log"
	"os"
	"os/signal"
	"slices"
	"strconv"
	"syscall"
	"time"

	"github.com/redis/go-redis/v9"
	"golang.org/x/sync/errgroup"

	"github.com/lock/lock"
	"github.com/lock/lock/leader"
)

const (
	// stream is part of the name of every key and lock. Change it before your first deployment, for
	// example to "order-partition", because two streams with the same name share their workers and
	// checkpoints. A later change abandons the checkpoints.
	stream           = "partition"
	lockPrefix       = stream + ":"
	checkpointPrefix = stream + "s:checkpoint:"
	membersKey       = stream + "s:members"

	ttl          = 10 * time.Second // the TTL of the locks and of each worker's membership
	batchTimeout = 30 * time.Second // a partition can wait this long for its batch before it moves
)

func main() {
	options, err := redis.ParseURL(os.Getenv("REDIS_URL"))
	if err != nil { // not logged, because it may quote the password
		log.Fatal("set REDIS_URL to a URL such as redis://localhost:6379")
	}
	options.ContextTimeoutEnabled = true
	partitions, err := strconv.Atoi(os.Getenv("PARTITIONS"))
	if err != nil || partitions < 1 {
		log.Fatal("set PARTITIONS to a positive number, such as 64")
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	context.AfterFunc(ctx, stop) // a second signal ends the process at once
	if err := run(ctx, redis.NewClient(options), partitions, process); err != nil {
		log.Fatal(err)
	}
}

// A processFunc handles the batch of a partition that starts at offset, and returns the next
// offset. If there is no work, it waits for about a second, and returns the same offset. It must
// return promptly when ctx ends, which happens if the lock is lost, or after batchTimeout. A blocking read,
// such as XREAD BLOCK, needs a short timeout, and a separate client with a connection for each partition.
type processFunc func(ctx context.Context, partition int, offset int64) (next int64, err error)

// run works on this worker's share until ctx ends, and then finishes the current batches.
// It returns an error only for a permanent failure, such as a wrong password.
func run(ctx context.Context, rdb redis.UniversalClient, partitions int, process processFunc) error {
	// After a crash, this ID keeps its share for a TTL. If each worker has a stable, unique name,
	// use that instead, so that a worker in a crash loop does not hold several shares.
	id := rand.Text()
	locker := lock.New(rdb, lock.WithTTL(ttl), lock.WithClockFencing(), lock.WithOwner(lock.ProcessOwner()))
	group, ctx := errgroup.WithContext(ctx)
	stops := map[int]context.CancelFunc{} // each stops the work on one assigned partition
	group.Go(func() error {
		return join(ctx, rdb, id, func(members []string) {
			for p, owner := range assign(partitions, members) {
				if stop, running := stops[p]; running && owner != id {
					stop()
					delete(stops, p)
				} else if !running && owner == id {
					assigned, stop := context.WithCancel(ctx)
					stops[p] = stop
					group.Go(func() error { return own(assigned, rdb, locker, p, process) })
				}
			}
			log.Printf("%d workers; this one has %d partitions", len(members), len(stops))
		})
	})
	err := group.Wait()
	drain, cancel := context.WithTimeout(context.Background(), ttl+5*time.Second)
	defer cancel()
	if err := locker.Wait(drain); err != nil {
		log.Print("a lock may stay held until its TTL expires: ", err)
	}
	return err
}

// heartbeat extends a membership and lists the members. It uses only the server's clock.
const heartbeat = `
local now = redis.call('TIME')[1]
redis.call('ZADD', KEYS[1], now + ARGV[2], ARGV[1])
redis.call('ZREMRANGEBYSCORE', KEYS[1], '-inf', now)
return redis.call('ZRANGE', KEYS[1], 0, -1)`

// join keeps id among the members until ctx ends, and calls changed with each new list of
// them. While Redis does not reply, the worker keeps using the last list.
func join(ctx context.Context, rdb redis.UniversalClient, id string, changed func(members []string)) error {
	// Only the client's timeouts limit these commands. If a heartbeat were cancelled, it
	// could reach Redis after the ZREM, and register the worker again.
	uncancelled := context.WithoutCancel(ctx)
	defer rdb.ZRem(uncancelled, membersKey, id) // if this fails, the membership expires
	var last []string
	for tick := time.Tick(time.Second); ctx.Err() == nil; {
		members, err := rdb.Eval(uncancelled, heartbeat, []string{membersKey}, id, ttl.Seconds()).StringSlice()
		slices.Sort(members)
		switch {
		case redis.IsAuthError(err), redis.IsPermissionError(err):
			return err
		case err != nil:
			log.Print("heartbeat failed: ", err)
		case !slices.Equal(members, last):
			changed(members)
			last = members
		}
		select {
		case <-tick:
		case <-ctx.Done():
		}
	}
	return nil
}

// assign returns the owner of each partition. It uses rendezvous hashing, so that few partitions
// move when the members change, and skips members that are full, so that shares differ by at most one.
func assign(partitions int, members []string) []string {
	share, extra := partitions/len(members), partitions%len(members)
	owners, load := make([]string, partitions), map[string]int{}
	for p := range owners {
		var best []byte
		for _, member := range members {
			score := sha256.Sum256(fmt.Append(nil, member, "/", p))
			if load[member] < share+min(extra, 1) && bytes.Compare(score[:], best) > 0 {
				owners[p], best = member, score[:]
			}
		}
		if load[owners[p]]++; load[owners[p]] > share {
			extra--
		}
	}
	return owners
}

// own processes a partition whenever this worker holds the partition's lock, until assigned ends.
// After an error, the work resumes from the checkpoint.
func own(assigned context.Context, rdb redis.UniversalClient, locker *lock.Locker, p int, process processFunc) error {
	name := fmt.Sprint(lockPrefix, p)
	election := leader.AsElection(assigned, name) // so that metrics do not report the long hold as stuck
	for {
		held, err := locker.With(lock.WithMaxWait(0)).Acquire(election, name)
		if err != nil {
			if assigned.Err() != nil {
				return nil // a shutdown, or the partition has moved
			}
			return err // permanent, because a wait without a limit retries any other failure
		}
		// The lock's context ends if the lock is lost. It does not end when assigned does, so the batch can finish.
		if err := held.Do(func(ctx context.Context) error { return work(ctx, assigned, rdb, p, process) }); err != nil {
			log.Printf("%s: %v", name, err)
		}
		select {
		case <-time.After(time.Second):
		case <-assigned.Done():
			return nil
		}
	}
}

// work processes batches until assigned ends or the lock is lost. ctx must be the lock's context.
func work(ctx, assigned context.Context, rdb redis.UniversalClient, p int, process processFunc) error {
	held, _ := lock.FromContext(ctx)
	checkpoint := fmt.Sprint(checkpointPrefix, p)
	offset, err := held.Fence().Get(ctx, rdb, checkpoint).Int64() // from now on, former owners cannot write
	if err != nil && !errors.Is(err, redis.Nil) {
		return err
	}
	for ctx.Err() == nil && assigned.Err() == nil {
		batch, cancel := context.WithTimeout(ctx, batchTimeout)
		offset, err = process(batch, p, offset)
		cancel()
		if err != nil {
			return err
		}
		// A finished batch is saved even if the lock is lost, so that the next owner need not repeat it.
		save, cancel := context.WithTimeout(context.WithoutCancel(ctx), ttl)
		err = held.Fence().Set(save, rdb, checkpoint, offset)
		cancel()
		if err != nil {
			return err // lock.ErrStale means that another worker has taken over the partition
		}
	}
	return context.Cause(ctx)
}

// process stands in for real work, such as reading a stream. The fence protects only the checkpoint,
// so send your SQL writes through inTx, or the next owner can overwrite an interrupted commit:
// https://github.com/lock/lock/blob/main/docs/recipes.md#a-sql-transaction
func process(ctx context.Context, _ int, offset int64) (int64, error) {
	select {
	case <-time.After(time.Second):
		return offset + 1, nil
	case <-ctx.Done():
		return 0, context.Cause(ctx)
	}
}
