package redisstore

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/observe"
	"github.com/lock/lock/internal/sched"
	"github.com/lock/lock/internal/schema"
	"github.com/lock/lock/internal/transport"
)

// Renew sends one pipeline per primary and route, concurrently. A pipeline that
// spanned primaries would wait for the slowest. With a pipeline for each lease,
// renewals on a slow link would queue up and leases would expire, because a
// client can run only a few pipelines at a time.
func (s *Store) Renew(
	ctx context.Context, rs []driver.RenewRequest, done func(int, driver.RenewReply, error),
) {
	alone := isSingle(ctx, rs)
	groups := map[renewalPipeline][]int{}
	for i, r := range rs {
		p := renewalPipeline{alone: alone, replicas: replicasOf(&r.Key)}
		if alone {
			p.route = transport.CommandRoutes.After(r.Unanswered)
		} else {
			p.route = s.client.RenewalRoute(r.TTL, r.Unanswered)
		}
		if len(rs) > 1 { // a caller may wait for a single renewal, and loading a slot map can outlast ctx
			p.node = s.client.Node(ctx, r.Key.Lock)
		}
		groups[p] = append(groups[p], i)
	}
	var wg sync.WaitGroup
	for p, group := range groups {
		wg.Go(func() { s.renewGroup(ctx, rs, group, p, done) })
	}
	wg.Wait()
}

// renewalPipeline is what the renewals in one pipeline have in common.
type renewalPipeline struct {
	node      *redis.Client
	route     transport.Route
	replicas  int
	alone     bool // see isSingle
	forceEval bool
	restore   bool // see lua/lib/restore.lua
	resender  transport.Resender
}

// renewGroup renews rs[i] for each i in group. It uses EVALSHA, and repeats
// with EVAL the requests that fail with NOSCRIPT. It starts with EVAL where a
// second round trip might come too late: until a Store's first renewal has run,
// and after an unanswered one. Requests that find the main pool exhausted are
// repeated on the pipeline pool, those that reach a former primary on the next
// connection, and those whose key may be restored are repeated to do so.
func (s *Store) renewGroup(
	ctx context.Context, rs []driver.RenewRequest, group []int, p renewalPipeline,
	done func(int, driver.RenewReply, error),
) {
	ms := make([]*transport.Message, len(group))
	for k, i := range group {
		ms[k] = s.renewMessage(ctx, &rs[i], p)
	}
	var retry, missing []int
	again := p
	again.forceEval = true
	client := s.client.Primary(rs[group[0]].Key.Lock).Client
	errs := s.sendRenewals(ctx, client, ms, p)
	client.RenewalFailed(errs[0])
	resend := again.resender.Again(ctx, client, errs[0], 0)
	for k, err := range errs {
		r := &rs[group[k]]
		exhausted := errors.Is(err, redis.ErrPoolTimeout) || errors.Is(err, redis.ErrPoolExhausted)
		// err may wrap the cause of ctx, so only its class proves it unsent.
		if exhausted && transport.ClassOf(err) == transport.Retryable && p.route != transport.Piped {
			retry, again.route = append(retry, group[k]), transport.Piped
			continue
		}
		needsText := !p.forceEval && transport.HasCode(err, "NOSCRIPT")
		rejected := transport.ClassOf(err) == transport.Retryable || transport.HasCode(err, "READONLY")
		if needsText || (resend && rejected) {
			retry = append(retry, group[k])
			continue
		}
		if err == nil && !needsProlong(r) {
			s.renewLoaded.Store(true)
		}
		reply, err := s.renewResult(ms[k], err, r, p)
		if err == driver.ErrLost && !p.restore && s.restores(&r.Key) && (r.Held == nil || r.Held()) {
			missing = append(missing, group[k])
			continue
		}
		done(group[k], reply, err)
	}
	if len(retry) > 0 {
		s.renewGroup(ctx, rs, retry, again, done)
	}
	if len(missing) > 0 {
		again.restore = true
		s.renewGroup(ctx, rs, missing, again, done)
	}
}

// maxRenewing is the number of single renewals beyond which they are batched. On
// a slow link, the wait for a batch would use up the time limit of Extend.
const maxRenewing = 64

// isSingle reports whether rs extends one lock or claim, or reserves its handoffs.
// Thousands of these can come at once, so they queue and retry like a release, and
// leave the pool to the watchdog.
func isSingle(ctx context.Context, rs []driver.RenewRequest) bool {
	return len(rs) == 1 && (needsProlong(&rs[0]) || observe.PurposeOf(ctx) != observe.PurposeOf(observe.RenewalContext))
}

// sendRenewals sends the watchdog's renewals past the queue of other commands, and
// a single one to its front.
func (s *Store) sendRenewals(
	ctx context.Context, primary *transport.Client, ms []*transport.Message, p renewalPipeline,
) []error {
	if !p.alone || p.route == transport.Piped {
		return primary.WithReplicas(p.replicas).Pipeline(ctx, ms)
	}
	client := s.client
	if p.replicas > 0 {
		client = s.replicaWaitClient(p.replicas)
	}
	ms[0].Priority = sched.Urgent
	defer s.renewing.Add(-1)
	if s.renewing.Add(1) <= maxRenewing {
		return []error{primary.WithReplicas(p.replicas).Process(ctx, ms[0], 0)}
	}
	return []error{client.Process(ctx, ms[0], 0)}
}

// renewMessage returns the command for r.
func (s *Store) renewMessage(
	ctx context.Context, r *driver.RenewRequest, p renewalPipeline,
) *transport.Message {
	m := &transport.Message{Route: p.route}
	args := make([]any, 0, 6) // enough for a plain renewal
	grace := graceInputs(&r.Key, p.restore)
	byText := p.forceEval || r.Unanswered > 0
	if needsProlong(r) {
		args = s.appendProlongArgs(m, s.scripts.Prolong.AppendCommand(args, byText), r, grace)
	} else {
		args = s.scripts.Renew.AppendCommand(args, byText || !s.renewLoaded.Load())
		args = appendKeys(args, r.Key.Lock, grace.epochKey, grace.majorityKey)
		args = append(args, m.Marker(r.Token), r.TTL.Milliseconds())
		if s.kind == schema.Semaphore && r.FirstFence > 0 && hasGrace(&r.Key) {
			args = append(args, schema.PermitOf(r.FirstFence))
		}
	}
	if p.restore {
		args = grace.appendServers(append(args, grace.ms, schema.OwnerSuffix(r.Owner)))
	}
	m.Cmder = redis.NewCmd(ctx, args...)
	return m
}

// renewResult returns the result of r, given the transport's error for m.
func (s *Store) renewResult(
	m *transport.Message, err error, r *driver.RenewRequest, p renewalPipeline,
) (driver.RenewReply, error) {
	reply, err := s.readRenewed(m.Cmder.(*redis.Cmd), err, needsProlong(r))
	if p.restore && driver.IsPermanent(err) {
		return reply, driver.ErrLost // the key is gone and cannot be restored
	}
	if err != nil {
		return reply, err
	}
	reply.Sent, reply.Restored = m.Sent(), p.restore
	if needsProlong(r) && s.unawareClients(&r.Key) != unawareNone {
		reply.Listeners++ // stands for clients that poll
	}
	if p.replicas > 0 {
		err = replicationError(m, &r.Key)
	}
	return reply, err
}

// needsProlong reports whether r also prepares handoffs or raises the fence
// counter, which takes Scripts.Prolong.
func needsProlong(r *driver.RenewRequest) bool { return r.Grants > 0 || r.Floor > 0 }

// appendProlongArgs appends the keys of Scripts.Prolong, and its first seven
// arguments.
func (s *Store) appendProlongArgs(m *transport.Message, args []any, r *driver.RenewRequest, grace gracePeriod) []any {
	counter, mode := fenceInputs(&r.Key, r.Fence)
	var queue, hasQueue string
	if r.Key.Queue != "" && !s.noQueue.Has(r.Key.Lock) {
		queue, hasQueue = r.Key.Queue, "queue"
	}
	args = appendKeys(args, r.Key.Lock, counter, queue, grace.epochKey, grace.majorityKey)
	return append(args, m.Marker(r.Token), r.TTL.Milliseconds(), r.Key.Lock, hasQueue, r.Grants, r.Floor, mode)
}

// readRenewed decodes the result of a renewal. err is the transport's error.
func (s *Store) readRenewed(cmd *redis.Cmd, err error, prolonged bool) (driver.RenewReply, error) {
	if isWrongType(err) {
		return driver.RenewReply{}, driver.ErrLost
	}
	if err = s.outcome(err); err != nil {
		return driver.RenewReply{}, err // a worker may still be writing to cmd
	}
	reply := cmd.Val()
	if reply == ReplyRefused {
		return driver.RenewReply{}, driver.ErrLost
	}
	list, _ := reply.([]any)
	if len(list) == 2 && list[0] == "broken" {
		return driver.RenewReply{}, brokenError(fmt.Sprint(list[1]))
	}
	if reply == ReplyOK && !prolonged {
		return driver.RenewReply{}, nil
	}
	if len(list) == 2 && prolonged {
		listeners, ok := list[0].(int64)
		fence, ok2 := readFence(list[1])
		if ok && ok2 {
			return driver.RenewReply{Fence: fence, Listeners: int(listeners)}, nil
		}
	}
	return driver.RenewReply{}, Unexpected(reply)
}
