package redisstore

import (
	"context"
	"fmt"
	"sync"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/transport"
)

// Renew sends one pipeline for each primary, side by side: one over several shards would return only when the slowest has
// answered. What goes another way has a pipeline of its own.
func (s *Store) Renew(ctx context.Context, rs []driver.RenewRequest, done func(int, driver.RenewReply, error)) {
	type pipeline struct {
		node string
		way  transport.Route
	}
	groups := map[pipeline][]int{}
	for i, r := range rs {
		p := pipeline{s.client.Node(ctx, r.Key.Lock), transport.RenewalRoute(r.Unanswered)}
		groups[p] = append(groups[p], i)
	}
	var wg sync.WaitGroup
	for _, group := range groups {
		wg.Go(func() { s.renewGroup(ctx, rs, group, false, done) })
	}
	wg.Wait()
}

// renewGroup renews rs[i] for each i of the group by the scripts' hashes; then, with the text, those for which the server did not
// know the hash. The text goes at once where a second round trip may be one too many: with the first renewal of a client, and
// after one without an answer.
func (s *Store) renewGroup(ctx context.Context, rs []driver.RenewRequest, group []int, text bool, done func(int, driver.RenewReply, error)) {
	ms := make([]*transport.Message, len(group))
	for k, i := range group {
		byText := text || rs[i].Unanswered > 0 || !s.renews.Load() && !prolongs(&rs[i])
		ms[k] = new(transport.Message)
		ms[k].Cmder, ms[k].Route = redis.NewCmd(ctx, s.renewal(&rs[i], ms[k], byText)...), transport.RenewalRoute(rs[i].Unanswered)
	}
	var again []int
	for k, err := range s.client.Pipeline(ctx, ms) {
		r := &rs[group[k]]
		if !text && transport.HasCode(err, "NOSCRIPT") {
			again = append(again, group[k])
			continue
		}
		if err == nil && !prolongs(r) && !s.renews.Load() {
			s.renews.Store(true)
		}
		reply, err := s.readRenewed(ms[k].Cmder.(*redis.Cmd), err, prolongs(r))
		if err == nil {
			reply.Sent = ms[k].Sent()
			if prolongs(r) && s.others(&r.Key) != nobody {
				reply.Listeners++ // who only asks now and then
			}
		}
		done(group[k], reply, err)
	}
	if len(again) > 0 {
		s.renewGroup(ctx, rs, again, true, done)
	}
}

// prolongs tells whether a request asks for more than to renew the lease.
func prolongs(r *driver.RenewRequest) bool { return r.Grants > 0 || r.Floor > 0 }

// renewal returns the arguments of the command that renews, or prolongs if grants are to follow.
func (s *Store) renewal(r *driver.RenewRequest, m *transport.Message, byText bool) []any {
	token, ttl := m.Marker(r.Token), r.TTL.Milliseconds()
	if !prolongs(r) {
		name, by := s.scripts.Renew.Command(byText)
		return s.withPlaces([]any{name, by, 1, r.Key.Lock, token, ttl})
	}
	name, by := s.scripts.Prolong.Command(byText)
	args := []any{name, by, 1, r.Key.Lock}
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
		args = append(args, r.Grants, r.Floor, modeArgument(r.Fence))
	}
	return s.withPlaces(args)
}

// readRenewed reads the outcome of one renewal, which has ended with err.
func (s *Store) readRenewed(cmd *redis.Cmd, err error, prolonged bool) (driver.RenewReply, error) {
	if isWrongType(err) {
		return driver.RenewReply{}, driver.ErrLost
	}
	if err = s.outcome(err); err != nil {
		return driver.RenewReply{}, err // the command may still be running: it must not be read
	}
	reply := cmd.Val()
	if reply == int64(0) {
		return driver.RenewReply{}, driver.ErrLost
	}
	list, _ := reply.([]any)
	if len(list) == 2 && list[0] == "broken" {
		return driver.RenewReply{}, broken(fmt.Sprint(list[1]))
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
