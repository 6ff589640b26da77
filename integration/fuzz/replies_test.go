package fuzz_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
)

const (
	leaseTTL = 3 * time.Second
	maxWait  = 2 * time.Second // of an Acquire
	steps    = 12              // the most in one scenario
)

// scenario is a sequence of Locker calls against a server with arbitrary replies.
type scenario struct {
	*testing.T
	server *fakeServer
	locker *lock.Locker
	fenced bool
	last   *lock.Lock // the most recently acquired
	failed bool       // a Release of it returned an error
	names  int
}

// FuzzReplies checks that, whatever the server replies, nothing panics, no lock is held
// without a granting reply or for longer than replies allow, and a lock is reported as
// released, held or lost only if a reply or its deadline justifies that. synctest checks
// for leaked goroutines.
func FuzzReplies(f *testing.F) {
	scripts := scriptsByHash(f)
	for _, seed := range seeds() {
		f.Add(seed.mode, seed.plan, seed.replies)
	}
	f.Fuzz(func(t *testing.T, mode byte, plan, replies []byte) {
		synctest.Test(t, func(t *testing.T) {
			server := &fakeServer{scripts: scripts, resp3: mode&1 != 0, replies: &source{data: replies}}
			rdb := redis.NewClient(&redis.Options{
				Addr: "127.0.0.1:6379", Dialer: server.dial, ContextTimeoutEnabled: mode&2 != 0, MaxRetries: -1,
			})
			opts := append(fencing(mode>>2&3), lock.WithTTL(leaseTTL), lock.WithLogger(slog.New(slog.DiscardHandler)))
			if mode&16 != 0 {
				opts = append(opts, lock.WithMinHold(leaseTTL/2))
			}
			if mode&32 != 0 {
				opts = append(opts, lock.WithGracePeriod(0)) // acquires with a plain SET
			}
			s := &scenario{T: t, server: server, locker: lock.New(rdb, opts...), fenced: mode>>2&3%3 != 0}
			for _, step := range plan[:min(len(plan), steps)] {
				if s.step(step); t.Failed() {
					break
				}
			}
			if s.last != nil {
				s.release()
			}
			wait(t, s.locker)
			require.NoError(t, rdb.Close())
			server.serving.Wait() // its goroutines exit as the connections close
			require.False(t, server.overflowed, "more than %d commands", maxCommands)
		})
	})
}

// step runs one operation, and checks the held lock before and after.
func (s *scenario) step(what byte) {
	s.check()
	switch what % 7 {
	case 0:
		s.acquire(s.locker.TryAcquire)
	case 1:
		s.acquire(func(ctx context.Context, name string) (*lock.Lock, error) {
			ctx, cancel := context.WithTimeout(ctx, maxWait)
			defer cancel()
			return s.locker.Acquire(ctx, name)
		})
	case 2:
		s.extend()
	case 3:
		s.release()
	case 4:
		time.Sleep(leaseTTL / 4) // renewals
	case 5:
		time.Sleep(2 * leaseTTL) // an unrenewed lease expires
	case 6:
		s.contend()
	}
	s.check()
}

func (s *scenario) newName() string {
	s.names++
	return fmt.Sprint(s.names)
}

func (s *scenario) acquire(by func(context.Context, string) (*lock.Lock, error)) {
	if s.last != nil {
		s.release()
	}
	name := s.newName()
	lk, err := by(s.Context(), name)
	s.last, s.failed = lk, false
	if err == nil {
		s.checkLock(lk)
	} else {
		s.checkError(name, err)
	}
}

// contend has three goroutines compete for one name, to exercise handoffs.
func (s *scenario) contend() {
	name, done := s.newName(), make(chan error)
	ctx, cancel := context.WithTimeout(s.Context(), maxWait)
	defer cancel()
	for range 3 {
		go func() {
			done <- s.locker.Do(ctx, name, func(ctx context.Context) error {
				lk, _ := lock.FromContext(ctx)
				s.checkLock(lk)
				time.Sleep(time.Millisecond)
				s.checkLock(lk)
				return nil
			})
		}()
	}
	for range 3 {
		if err := <-done; err != nil {
			s.checkError(name, err)
		}
	}
}

func (s *scenario) extend() {
	if s.last == nil {
		return
	}
	from := len(s.server.all("lock:" + s.last.Name()))
	err := s.last.Extend(s.Context(), 2*leaseTTL)
	if err != nil {
		s.checkError(s.last.Name(), err)
		return
	}
	s.checkLock(s.last)
	for _, r := range s.server.all("lock:" + s.last.Name())[from:] {
		if _, renewed := r.renews(); renewed && r.ttl() >= 2*leaseTTL {
			return
		}
	}
	s.Errorf("extended, but no reply said so: %s", s.transcript(s.last.Name()))
}

func (s *scenario) release() {
	if s.last == nil {
		return
	}
	name, over := s.last.Name(), !time.Now().Before(s.last.Deadline())
	err := s.last.Release(s.Context())
	over = over || !time.Now().Before(s.last.Deadline())
	require.False(s, s.last.Valid())
	if err != nil {
		s.failed = true
		if !errors.Is(err, lock.ErrLost) {
			return // the release is in doubt, or had no effect
		}
		s.checkError(name, err)
		return
	}
	inDoubt, gone := s.failed, false
	for _, r := range s.server.all("lock:" + name) {
		if r.released() {
			return
		}
		gone = gone || (r.ends() && r.gone() && (inDoubt || over))
		inDoubt = inDoubt || r.inDoubt()
	}
	if !gone {
		s.Errorf("released, but no reply said so: %s", s.transcript(name))
	}
}

// check checks the most recent lock, if any.
func (s *scenario) check() {
	if s.last != nil {
		s.checkLock(s.last)
	}
}

// checkLock checks that replies justify the lock, its fence and its deadline.
func (s *scenario) checkLock(lk *lock.Lock) {
	var granted, fenced bool
	var end time.Time
	for _, r := range s.server.all("lock:" + lk.Name()) {
		last, grants := r.grants()
		if !grants {
			var renews bool
			if last, renews = r.renews(); !renews {
				continue
			}
		}
		granted = granted || grants
		if e := r.at.Add(r.ttl() - r.ttl()/100 - 2*time.Millisecond); e.After(end) {
			end = e
		}
		fenced = fenced || r.reserves(last, lk.Fence())
	}
	switch {
	case !granted:
		s.Errorf("granted, but no reply said so: %s", s.transcript(lk.Name()))
	case lk.Deadline().After(end):
		s.Errorf("held for %v longer than replies said: %s", lk.Deadline().Sub(end), s.transcript(lk.Name()))
	case s.fenced && (lk.Fence() <= 0 || !fenced):
		s.Errorf("fence %d, but no reply said so: %s", lk.Fence(), s.transcript(lk.Name()))
	}
}

// reserves reports whether fence is in the range that the command reserved, which ends at
// last.
func (r received) reserves(last int64, fence lock.Fence) bool {
	if len(r.args) < 5 {
		return false // a plain renewal
	}
	count, err := strconv.ParseInt(r.args[3], 10, 64)
	return err == nil && int64(fence) > last-count && int64(fence) <= last
}

// checkError checks that an error claims nothing that the replies do not support.
func (s *scenario) checkError(name string, err error) {
	require.NotEmpty(s, err.Error())
	var held, gone, paused bool
	for _, r := range s.server.all("lock:" + name) {
		_, granted := r.grants() // to another goroutine of this process
		held, gone = held || r.held() || granted, gone || r.gone()
		paused = paused || r.paused()
	}
	if errors.Is(err, lock.ErrGracePeriod) && !paused {
		s.Errorf("%v, but no reply said so: %s", err, s.transcript(name))
	}
	if errors.Is(err, lock.ErrHeld) && !held {
		s.Errorf("%v, but no reply said so: %s", err, s.transcript(name))
	}
	if errors.Is(err, lock.ErrLost) && !errors.Is(err, lock.ErrUnknown) && !gone {
		s.Errorf("%v, but no reply said so: %s", err, s.transcript(name))
	}
}

// transcript formats the commands and replies for a name.
func (s *scenario) transcript(name string) string {
	text := ""
	for _, r := range s.server.all("lock:" + name) {
		text += fmt.Sprintf("\n  %s %q -> %q", r.op, r.args, r.reply.text)
	}
	return text
}

// seed is an entry of the seed corpus.
type seed struct {
	mode          byte
	plan, replies []byte
}

// modes cover every client setting and option, but not every combination. Fuzzing finds
// the rest.
var modes = []byte{0, 1 | 2, 4 | 2, 8 | 1, 16 | 2, 16 | 4 | 1, 32, 32 | 2 | 1}

// seeds pairs each kind of reply with each kind of command, and adds some long successful
// runs.
func seeds() []seed {
	var all []seed
	for _, mode := range modes {
		free, held := []byte{number, 1}, []byte{number, 0}
		if mode&32 != 0 {
			free, held = []byte{ok}, []byte{null}
		}
		grant, refusal := free, held
		if mode>>2&3%3 != 0 {
			grant, refusal = []byte{fence, 7}, []byte{another, 9, 1, 'x'}
		}
		for kind := range byte(replyKinds) {
			arbitrary := []byte{kind, 1, 1, 1, 1}
			all = append(all,
				seed{mode, []byte{0}, arbitrary},
				seed{mode, []byte{1}, append([]byte{another, 9, 1, 'x'}, arbitrary...)},
				seed{mode, []byte{1}, slices.Concat(refusal, arbitrary)},
				seed{mode, []byte{1}, append([]byte{restarted, 9, 1, 'x'}, arbitrary...)},
				seed{mode, []byte{0}, append([]byte{noUptime, 1, 'x'}, arbitrary...)},
				seed{mode, []byte{0, 2}, slices.Concat(grant, arbitrary)},
				seed{mode, []byte{0, 4, 4, 4}, slices.Concat(grant, arbitrary)},
				seed{mode, []byte{0, 3}, slices.Concat(grant, arbitrary)},
				seed{mode, []byte{6}, slices.Concat(grant, []byte{fence, 60}, arbitrary)},
			)
		}
		successful := slices.Concat(
			[]byte{number, 1, number, 2}, free, []byte{number, 0}, held, []byte{another, 100, 2, 'a', 'b'},
			free, []byte{number, 1, fence, 99, number, 3},
		)
		all = append(all, seed{mode, []byte{0, 2, 3, 0, 3, 1, 4, 5, 3, 6, 6}, slices.Concat(grant, successful)})
	}
	return all
}
