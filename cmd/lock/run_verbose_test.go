//go:build linux

package main

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/rwlock"
	"github.com/lock/lock/semaphore"
)

func TestRunVerboseNamesHolderAndWait(t *testing.T) {
	s := newShortShell(t)
	require.Regexp(t, `^lock: acquired j after \S+s\n$`, s.expect(`lock run --verbose j true >out`, 0))
	require.Empty(t, s.read("out"))

	held := s.hold(s.locker(), "j")
	p := s.start(`lock run --verbose --wait 30m j -c 'echo ran; exit 7'`)
	s.await("output", "lock: waiting for j, which is held by api 7 (for ")
	require.NoError(t, held.Release(t.Context()))
	s.await("output", "ran")
	require.Regexp(t, `s\)\s+lock: acquired j after \S+s\s+ran`, s.read("output"))
	p.exits(7)
}

func TestRunVerboseReportsRefusal(t *testing.T) {
	s := newShortShell(t)
	s.hold(s.locker(), "j")
	for flags, status := range map[string]int{"-n": exitHeld, "-n -E 0": 0, "--wait 1ms -E 0": 0} {
		out := s.expect(`lock run --verbose `+flags+` j true`, status, "lock: gave up on j after ", "api 7")
		require.Equal(t, 1, strings.Count(out, "lock held by another"), out)
	}
	require.Empty(t, s.expect(`lock run --wait 0.1 -E 0 j true`, 0), "cron would mail any output")
}

func TestRunVerboseOnSharedLocks(t *testing.T) {
	s := newShell(t)
	rdb, opts := s.server.Client(t), []lock.Option{lock.WithPrefix(s.prefix), lock.WithOwner("api 7")}
	read, write := rwlock.New(rdb, opts...)
	for _, c := range []struct {
		flags, want string
		holders     []*lock.Locker
	}{
		{"--permits 2", "j, one of whose permits is held by api 7",
			[]*lock.Locker{semaphore.New(rdb, 2, opts...), semaphore.New(rdb, 2, opts...)}},
		{"-s", "j, which is held by api 7", []*lock.Locker{write}},
		{"-x", "j, which is held by api 7", []*lock.Locker{read}},
		{"-x", "s) and 1 more reader", []*lock.Locker{read, read}},
	} {
		var held lock.Locks
		for _, l := range c.holders {
			held = append(held, s.hold(l, "j"))
		}
		p := s.start(`lock run --verbose ` + c.flags + ` j true`)
		s.await("output", c.want)
		require.NoError(t, held.Release(t.Context()))
		p.exits(0)
	}
}

func TestRunVerboseLooksPastKeptReader(t *testing.T) {
	s := newShell(t)
	read, _ := rwlock.New(s.server.Client(t), lock.WithPrefix(s.prefix), lock.WithOwner("api 7"))
	testenv.Release(t, testenv.Acquire(t, read.With(lock.WithMinHold(time.Minute)), "j"))
	s.expect(`lock run --verbose -x --wait 1 j true`, exitHeld, "for j, which is kept locked after its release\n")
	s.hold(read, "j")
	s.start(`exec lock run --verbose -x j true`) // it is killed when the test ends
	s.await("output", "for j, which is held by api 7")
	s.expect(`lock run --verbose -s --wait 1 j true`, exitHeld, "behind a waiting writer; the lock is held by api 7")
}

func TestRunVerboseWaitsIfHolderIsUnknown(t *testing.T) {
	s := newShortShell(t)
	held := s.hold(s.locker(), "j")
	s.proxy().On(testenv.Runs("inspect"), redistest.ReplyError("NOPERM no permission"))
	p := s.start(`lock run --verbose j true`)
	s.await("output", "lock: waiting for j, whose holder is unknown: ")
	require.NoError(t, held.Release(t.Context()))
	p.exits(0)
}

func TestRunVerboseSurvivesFullStandardError(t *testing.T) {
	s := newShortShell(t)
	s.expect(`mkfifo full; exec 3<>full; timeout 0.5 cat /dev/zero >&3; lock run --verbose j -c 'exit 7' 2>&3`, 7)
}

func TestListHeldOmitsNamesWithoutHolder(t *testing.T) {
	s := newShell(t)
	rdb, prefix := s.server.Client(t), lock.WithPrefix(s.prefix)
	read, _ := rwlock.New(rdb, prefix)
	lockers := map[string]*lock.Locker{"plain": s.locker(), "permits": semaphore.New(rdb, 2, prefix), "readers": read}
	keep := func(l *lock.Locker, name string) {
		testenv.Release(t, testenv.Acquire(t, l.With(lock.WithMinHold(time.Minute)), name))
	}
	require.NoError(t, s.locker().Once(t.Context(), "done", time.Hour, func(context.Context) error { return nil }))
	for name, l := range lockers {
		keep(l, name+"-kept")
	}
	require.Equal(t, 5, strings.Count(s.expect(`lock ls`, 0), "\n"))
	require.Equal(t, "lock: found no lock with a holder. Without --held, lock ls lists 4 names.\n",
		s.expect(`lock ls --held 2>&1 >out`, 0))
	require.Empty(t, s.expect(`lock ls --held --json done`, 0))

	for name, l := range lockers {
		if name != "plain" { // this lease expires before the one that is held
			keep(l, name)
		}
		s.hold(l, name)
	}
	s.expect(`lock break -y plain`, 0)
	for _, script := range []string{`lock ls --held`, `lock ls --held --json`} {
		out := s.expect(script, 0, "plain", "permits", "readers", "broken")
		require.NotRegexp(t, `-kept|done|nobody`, out)
	}
}
