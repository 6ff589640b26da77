package redisstore

import (
	"context"
	"errors"
	"slices"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/schema"
	"github.com/lock/lock/internal/transport"
)

// What is told of requests that have no answer.
var (
	errAlone  = errors.ErrUnsupported // it has to be made by itself
	errBehind = errors.New("not sent, as the command before had no answer")
)

// AcquireEach sends what Acquire would send for each request, all in one pipeline. One script for all might be cheaper, but a proxy that
// spreads keys over several servers would run it at that of the first key, and others would get the same locks elsewhere.
func (s *Store) AcquireEach(ctx context.Context, rs []driver.AcquireRequest, done func(int, driver.AcquireReply, error)) {
	sets := make([]setMessage, len(rs))
	errs := s.askEach(ctx, sets, rs)
	for i := range rs {
		reply, err := driver.AcquireReply{}, errAlone
		if errs != nil && !transport.HasCode(errs[i], "NOSCRIPT") {
			reply, err = s.readEach(&sets[i], errs[i], &rs[i])
		}
		done(i, reply, err)
	}
}

// askEach returns how each command has ended, or nil if none was sent.
func (s *Store) askEach(ctx context.Context, sets []setMessage, rs []driver.AcquireRequest) []error {
	for i := range rs {
		if s.places != nil || !s.together(rs[i].Key.Lock, rs[0].Key.Lock) {
			return nil
		}
	}
	ms := make([]*transport.Message, len(rs))
	for i := range rs {
		m := &sets[i]
		if ms[i] = &m.Message; s.needsScript(&rs[i]) {
			name, hash := s.scripts.Acquire.Command(false)
			m.Cmder = redis.NewCmd(ctx, s.acquisition(ms[i], []any{name, hash}, &rs[i])...)
		} else {
			s.set(ctx, m, &rs[i])
		}
	}
	return s.client.ProcessEach(ctx, ms)
}

func (s *Store) readEach(m *setMessage, err error, r *driver.AcquireRequest) (driver.AcquireReply, error) {
	script, ok := m.Cmder.(*redis.Cmd)
	switch {
	case !ok:
		return s.readSet(m, err)
	case err != nil: // the command may still be running: it must not be read
		return s.readByScript(nil, m.Sent(), err, r)
	default:
		return s.readByScript(script.Val(), m.Sent(), nil, r)
	}
}

// ReleaseEach runs Scripts.PassEach for those that ask for nothing special.
func (s *Store) ReleaseEach(ctx context.Context, rs []driver.ReleaseRequest, done func(int, driver.ReleaseReply, error)) {
	group := make([]int, 0, len(rs))
	for i := range rs {
		if s.passesWith(&rs[i], &rs[0]) {
			group = append(group, i)
		} else {
			done(i, driver.ReleaseReply{}, errAlone)
		}
	}
	var err error
	for some := range slices.Chunk(group, maxGroup) {
		if err == nil {
			err = s.passEach(ctx, rs, some, done)
			continue
		}
		for _, i := range some { // this would take as long, and fail as well
			done(i, driver.ReleaseReply{}, errBehind)
		}
	}
}

// maxGroup is how many locks one script releases: it takes a millisecond for these, in which the server does nothing else.
const maxGroup = 256

// together tells whether one command may have two keys.
func (s *Store) together(a, b string) bool {
	return !s.client.IsCluster() || schema.Slot(a) == schema.Slot(b)
}

// passesWith tells whether a request can be made together with the first.
func (s *Store) passesWith(r, first *driver.ReleaseRequest) bool {
	return s.together(r.Key.Lock, first.Key.Lock) && !s.noGroups.Has(struct{}{}) && s.places == nil &&
		r.Key.Queue != "" && r.Keep == 0 && r.Place == "" && !r.Quiet &&
		s.canGrant(r.Key.Lock) && s.others(&r.Key) == nobody && r.From == first.From && (r.Key.Fence == "") == (first.Key.Fence == "")
}

// passEach releases the locks in the group by one script. It returns an error if others need not be tried.
func (s *Store) passEach(ctx context.Context, rs []driver.ReleaseRequest, group []int, done func(int, driver.ReleaseReply, error)) error {
	reply, _, err := s.client.Run(ctx, s.scripts.PassEach, 0, 0, func(m *transport.Message, args []any) []any { return passEachArguments(m, args, rs, group) })
	replies, _ := reply.([]any)
	for k, i := range group {
		var one any // nil if nothing is known
		if len(replies) == len(group) {
			one = replies[k]
		}
		if one == needCounter {
			done(i, driver.ReleaseReply{}, errAlone)
			continue
		}
		if transport.AllowsFallback(err) || err == nil && (transport.IsRefusal(one) || one == int64(0)) {
			// Behind a proxy the keys may be on several servers: see AcquireEach. Other
			// refusals concern single keys, and Release finds out which.
			if one == int64(0) || transport.HasCode(err, "CROSSSLOT") {
				s.noGroups.Add(struct{}{}, errAlone, transport.LongRefusal)
			}
			done(i, driver.ReleaseReply{}, errAlone)
			continue
		}
		answer, err := s.readReleased(rs[i].Key.Lock, one, err)
		done(i, answer, err)
	}
	return err
}

// passEachArguments appends the keys and the arguments of Scripts.PassEach.
func passEachArguments(m *transport.Message, args []any, rs []driver.ReleaseRequest, group []int) []any {
	args = append(slices.Grow(args, 5*len(group)+2), 0)
	for _, i := range group {
		key := &rs[i].Key
		if args = append(args, key.Lock, key.Queue); key.Fence != "" {
			args = append(args, key.Fence)
		}
	}
	size := (len(args) - 3) / len(group)
	args[2] = size * len(group)
	args = append(args, m.Marker(rs[group[0]].From))
	for k, i := range group {
		args = append(args, rs[i].Token, args[3+k*size]) // the key is once in an interface, as it is used twice
	}
	return args
}
