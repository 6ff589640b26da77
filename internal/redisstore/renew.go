package redisstore

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/transport"
)

// Renew sends one pipeline per primary and route, concurrently. A pipeline that
// spanned primaries would wait for the slowest.
func (s *Store) Renew(
	ctx context.Context, rs []driver.RenewRequest, done func(int, driver.RenewReply, error),
) {
	type pipeline struct {
		node  string
		route transport.Route
	}
	groups := map[pipeline][]int{}
	for i, r := range rs {
		p := pipeline{s.client.Node(ctx, r.Key.Lock), transport.RenewalRoute(r.Unanswered)}
		groups[p] = append(groups[p], i)
	}
	var wg sync.WaitGroup
	for p, group := range groups {
		wg.Go(func() { s.renewGroup(ctx, rs, group, p.route, false, done) })
	}
	wg.Wait()
}

// renewGroup renews rs[i] for each i in group. It uses EVALSHA, and repeats
// with EVAL the requests that fail with NOSCRIPT. It starts with EVAL where a
// second round trip might come too late: until a Store's first renewal has run,
// and after an unanswered one. Requests that find the main pool exhausted are
// repeated on the pipeline pool.
func (s *Store) renewGroup(
	ctx context.Context, rs []driver.RenewRequest, group []int, route transport.Route,
	forceEval bool, done func(int, driver.RenewReply, error),
) {
	ms := make([]*transport.Message, len(group))
	for k, i := range group {
		byText := forceEval || rs[i].Unanswered > 0 || !s.renewLoaded.Load() && !needsProlong(&rs[i])
		ms[k] = new(transport.Message)
		ms[k].Cmder = redis.NewCmd(ctx, s.renewArgs(&rs[i], ms[k], byText)...)
		ms[k].Route = route
	}
	var retry []int
	retryRoute := route
	for k, err := range s.client.Pipeline(ctx, ms) {
		r := &rs[group[k]]
		exhausted := errors.Is(err, redis.ErrPoolTimeout) || errors.Is(err, redis.ErrPoolExhausted)
		// err may wrap the cause of ctx, so only its class proves it unsent.
		if exhausted && transport.ClassOf(err) == transport.Retryable && route != transport.Piped {
			retry, retryRoute = append(retry, group[k]), transport.Piped
			continue
		}
		if !forceEval && transport.HasCode(err, "NOSCRIPT") {
			retry = append(retry, group[k])
			continue
		}
		if err == nil && !needsProlong(r) {
			s.renewLoaded.Store(true)
		}
		reply, err := s.readRenewed(ms[k].Cmder.(*redis.Cmd), err, needsProlong(r))
		if err == nil {
			reply.Sent = ms[k].Sent()
			if needsProlong(r) && s.unawareClients(&r.Key) != unawareNone {
				reply.Listeners++ // stands for clients that poll
			}
		}
		done(group[k], reply, err)
	}
	if len(retry) > 0 {
		s.renewGroup(ctx, rs, retry, retryRoute, true, done)
	}
}

// needsProlong reports whether r also prepares handoffs or raises the fence
// counter, which takes Scripts.Prolong.
func needsProlong(r *driver.RenewRequest) bool { return r.Grants > 0 || r.Floor > 0 }

// renewArgs returns the command that runs Scripts.Renew or Scripts.Prolong.
func (s *Store) renewArgs(r *driver.RenewRequest, m *transport.Message, byText bool) []any {
	token, ttl := m.Marker(r.Token), r.TTL.Milliseconds()
	if !needsProlong(r) {
		name, script := s.scripts.Renew.Command(byText)
		return s.appendPermits([]any{name, script, 1, r.Key.Lock, token, ttl})
	}
	name, script := s.scripts.Prolong.Command(byText)
	args := []any{name, script, 1, r.Key.Lock}
	if r.Fence != driver.FenceOff {
		args = append(args, r.Key.Fence)
	}
	queue := ""
	if r.Key.Queue != "" && !s.noQueue.Has(r.Key.Lock) {
		queue = "queue"
		args = append(args, r.Key.Queue)
	}
	args[2] = len(args) - 3
	args = append(args, token, ttl, r.Key.Lock, queue)
	if r.Fence != driver.FenceOff {
		args = append(args, r.Grants, r.Floor, fenceModeArg(r.Fence))
	}
	return s.appendPermits(args)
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
	if reply == int64(0) {
		return driver.RenewReply{}, driver.ErrLost
	}
	list, _ := reply.([]any)
	if len(list) == 2 && list[0] == "broken" {
		return driver.RenewReply{}, brokenError(fmt.Sprint(list[1]))
	}
	if reply == int64(1) && !prolonged {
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
