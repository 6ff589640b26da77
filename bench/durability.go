package main

import (
	"context"
	"fmt"
	"time"
	"uuid"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/schema"
)

// durable holds the options of the peers that guard against data loss.
var durable = map[string][]lock.Option{
	usGrace:    {lock.WithGracePeriod(ttl)},
	usReplicas: {lock.WithReplicas(1)},
	usBoth:     {lock.WithGracePeriod(ttl), lock.WithReplicas(1)},
	usMajority: {lock.WithGracePeriod(ttl), lock.WithMajority(3)},
}

// durability compares each option with the default on the same server.
func durability(s *env) {
	primary := s.startNode()
	s.url = primary.url()
	n := min(8, s.processes)
	t := s.Table("Relative to the same code without the options or `WAIT`, on the same server:",
		"Library", "Local replicas", "Free lock, time", "Free lock, time on a default client",
		fmt.Sprintf("%d processes, no hold, throughput", n))
	row := func(name string, replicas int) {
		s.skipGracePeriod(primary)
		free := func(contextTimeout bool) string {
			rdb := s.client(contextTimeout)
			cycle := func(opts ...lock.Option) func() error {
				return on(s.ctx, oursOn(lock.New(rdb, lock.WithTTL(ttl)).With(opts...)).once)
			}
			return ratio(s.compare(s.pairs, cycle(durable[name]...), cycle()))
		}
		peers := []string{name, us}
		rates := s.inRounds(max(s.rounds/5, 1), len(peers), func(i int) float64 {
			k := contention{Name: newName(), Goroutines: 1, Each: s.run / 9}
			result := s.inProcesses(n, s.url, contendJob{peers[i], k})
			return result.rate()
		})
		t.Add(name, replicas, free(true), free(false), ratio(ratios(rates[0], rates[1])))
	}
	row(usGrace, 0)
	s.startNode().follow(s.ctx, primary)
	primary.awaitReplicas(s.ctx, 1)
	row(usReplicas, 1)
	row(usBoth, 1)
	raw := func(contextTimeout bool) string {
		rdb := s.client(contextTimeout)
		waiting, plain := on(s.ctx, rawWaitingOn(rdb)), on(s.ctx, rawOn(rdb))
		return ratio(s.compare(s.pairs, waiting, plain))
	}
	t.Add("raw, with `WAIT`", 1, raw(true), raw(false), "")
	s.startNode().follow(s.ctx, primary)
	primary.awaitReplicas(s.ctx, 2)
	row(usMajority, 2)
}

// rawWaitingOn is rawOn with a WAIT for one replica pipelined after the SET,
// which is the least that WithReplicas could cost.
func rawWaitingOn(rdb *redis.Client) func(ctx context.Context, key string) error {
	return func(ctx context.Context, key string) error {
		token, pipe := uuid.New().String(), rdb.Pipeline()
		set, wait := pipe.SetNX(ctx, key, token, ttl), pipe.Do(ctx, "wait", 1, time.Second.Milliseconds())
		if _, err := pipe.Exec(ctx); err != nil {
			return err
		}
		if !set.Val() || wait.Val() != int64(1) {
			return fmt.Errorf("not acquired: %v, %v", set, wait)
		}
		return rawLock{rdb, key, token}.Release(ctx)
	}
}

// skipGracePeriod backdates the epoch and the majority, as if the server had long
// been in use.
func (s *env) skipGracePeriod(n node) {
	id := field(must(n.admin.Info(s.ctx, "replication").Result()), "master_replid")
	began := must(n.admin.Time(s.ctx).Result()).Add(-ttl).UnixMilli()
	key, epoch := schema.EpochKey(""), fmt.Sprintf("%s %d", id, began)
	check(n.admin.MSet(s.ctx, key, epoch, schema.MajorityKey(key, 3), fmt.Sprintf("%s %d", epoch, began)).Err())
	check(lock.New(n.admin, durable[usGrace]...).TryDo(s.ctx, newName(), nothing)) // fails if not skipped
}
