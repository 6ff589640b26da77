//go:build linux

package main

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/rwlock"
	"github.com/lock/lock/semaphore"
)

func (s *shell) readWriteLockers() (read, write *lock.Locker) {
	return rwlock.New(s.server.Client(s.t), lock.WithPrefix(s.prefix), lock.WithOwner("api 8"))
}

func (s *shell) awaitWaiters(l *lock.Locker, name string, n int) {
	s.t.Helper()
	queued := func() bool { return testenv.Must(l.Inspect(s.t.Context(), name)).Waiting == n }
	require.Eventually(s.t, queued, patience, 10*time.Millisecond)
}

func TestRunReadWriteConflicts(t *testing.T) {
	s := newShell(t)
	read, write := s.readWriteLockers()
	s.hold(read, "read")
	s.hold(write, "written")
	s.hold(s.locker(), "plain")
	for args, status := range map[string]int{
		"--shared read": 0, "--exclusive read": exitHeld, "read": exitHeld,
		"-s written": exitHeld, "-x written": exitHeld, "written": exitHeld,
		"-s plain": exitHeld, "-x plain": exitHeld,
	} {
		s.expect("lock run -n "+args+" true", status)
	}
	require.Regexp(t, `^<\d+>\n<>\n$`,
		s.expect(`for flags in '-x --fence' -s; do lock run $flags j -c 'echo "<$LOCK_FENCE>"'; done`, 0))
}

func TestRunNested(t *testing.T) {
	s := newShell(t)
	for _, run := range []string{"lock run -s a ", "lock run --permits 2 a "} {
		s.expect(run+run+"echo ran", 0, "an enclosing lock run", "75", "ran\n")
		assert.Empty(t, s.expect(run+"env -u LOCK_HELD "+run+"true", 0))
	}
	s.expect(`lock run -s b lock run -x b true`, exitHeld, "would deadlock")
	s.expect(`lock run -x c lock run -s c true`, exitHeld, "would deadlock")
	s.expect(`lock run d lock run -s d true`, exitHeld, "would deadlock")
	s.expect(`lock run -s e lock run e true`, exitHeld, "would deadlock")
	require.NotContains(t, s.expect(`lock run --permits 2 f lock run f env -u LOCK_HELD lock run -n f true`, exitHeld),
		"deadlock")

	read, _ := s.readWriteLockers()
	outer := s.start(`lock run -s j -c 'echo $$ >pid; read x; lock run -s j true 2>error'`)
	s.pid("pid")
	writer := s.start(`lock run -x j true`)
	s.awaitWaiters(read, "j", 1)
	outer.press("\n")
	outer.exits(exitHeld)
	require.Contains(t, s.read("error"), "would deadlock")
	writer.exits(0)
}

func TestShowReadWriteLock(t *testing.T) {
	s := newShell(t)
	read, write := s.readWriteLockers()
	s.hold(write, "w")
	s.expect(`lock show w`, 0, "w is a read-write lock with a writer.\nIt is held by api 8.")
	require.Regexp(t, `w +held\(write\) +api 8 `, s.expect(`lock ls`, 0))
	s.expect(`lock show --json w`, 0, `"waiting":0,"read_write":true}`)
	s.expect(`lock show `+write.Key("w"), 0, "did you mean w?")
	s.expect(`lock show --semaphore w`, 0, "a read-write lock has that name; omit --semaphore")

	s.hold(read, "r")
	s.hold(read, "r")
	for i, flag := range []string{"-x", "-s"} {
		s.start(`lock run ` + flag + ` r true`)
		s.awaitWaiters(read, "r", i+1)
	}
	require.Regexp(t, `with 2 readers:\n(  held by api 8; .*\n){2}2 Lockers waiting .*\n.*, to write\n.*, to read\n\n`,
		s.expect(`lock show r`, 0))
	require.Regexp(t, `\nr +held\(read\) +api 8 and 1 more +\S+ +\S+ +2\n$`, s.expect(`lock ls 'r*'`, 0))
	var row jsonEntry
	require.NoError(t, json.Unmarshal([]byte(s.expect(`lock ls --json r`, 0)), &row))
	require.Len(t, row.Readers, 2)
	require.Equal(t, []bool{false, true}, []bool{row.Waiters[0].Reads, row.Waiters[1].Reads})
}

func TestShowManyReaders(t *testing.T) {
	const shownReaders = 20
	s := newShell(t)
	read, _ := s.readWriteLockers()
	for range shownReaders + 5 {
		s.hold(read, "j")
	}
	out := s.expect(`lock show j`, 0, fmt.Sprint(shownReaders+5, " readers"), "and 5 more")
	require.Equal(t, shownReaders, strings.Count(out, "api 8"))
	var row jsonEntry
	require.NoError(t, json.Unmarshal([]byte(s.expect(`lock show --json j`, 0)), &row))
	require.Len(t, row.Readers, shownReaders+5)
}

func TestWatchReadWriteLock(t *testing.T) {
	s := newShell(t)
	read, _ := s.readWriteLockers()
	s.hold(s.locker(), "j")
	first, second := s.hold(read, "j"), s.hold(read, "j")
	p := s.start(`exec lock watch --every 50ms j`)
	s.await("output", "j  read-write lock with 2 readers")
	require.NoError(t, second.Release(t.Context()))
	s.await("output", "j  read-write lock with 1 reader")
	require.NoError(t, first.Release(t.Context()))
	s.await("output", "j  read-write lock, free")
	p.press("\x03")
	p.exits(0)
	require.Equal(t, 1, strings.Count(s.read("output"), "j  held by api 7"))
}

func TestBreakNameOfEveryKind(t *testing.T) {
	s := newShell(t)
	read, _ := s.readWriteLockers()
	readers := []*lock.Lock{s.hold(read, "j"), s.hold(read, "j")}
	plain := s.hold(s.locker(), "j")
	permit := s.hold(semaphore.New(s.server.Client(t), 2, lock.WithPrefix(s.prefix)), "j")
	s.expect(`lock show j`, 0, "api 7", "select it with --semaphore", "select it with --read-write")
	s.expect(`lock break -y --read-write --reason stuck j`, 0, "Revoked 2 holders.", "2 readers (2 broken)", "stuck")
	for _, lk := range readers {
		require.ErrorIs(t, lk.Extend(t.Context(), 2*time.Hour), lock.ErrBroken)
	}
	s.hold(read, "k")
	s.hold(read, "k")
	s.expect(`lock break -y --now k`, 0, "Revoked 2 holders.\nk is free.")
	s.expect(`lock break -y --read-write k`, exitFailure, "nothing was broken")
	require.NoError(t, plain.Extend(t.Context(), 2*time.Hour))
	require.NoError(t, permit.Extend(t.Context(), 2*time.Hour))
}

func TestBreakReadersChangeDuringConfirmation(t *testing.T) {
	s := newShell(t)
	read, _ := s.readWriteLockers()
	first := s.hold(read, "j")
	s.hold(read, "j")
	p := s.start(`lock break --now j`)
	s.await("output", "Free all 2? [y/N]")
	s.hold(read, "j")
	p.press("y\n")
	p.exits(exitHeld)

	p = s.start(`lock break j`)
	s.await("output", "Break all 3 readers? [y/N]")
	require.NoError(t, first.Release(t.Context()))
	p.press("y\n")
	p.exits(0)
	s.await("output", "Revoked 2 holders.")
}

func TestInspectWithoutReadWritePermissions(t *testing.T) {
	for name, rules := range map[string]string{
		"plain keys":       "+@all ~lock:* ~queue:*",
		"semaphore keys":   "+@all ~lock:* ~queue:* ~semaphore:*",
		"no hash commands": "+@all ~* -@hash",
		"no time":          "+@all ~* -time",
	} {
		t.Run(name, func(t *testing.T) {
			s := newShell(t)
			s.use(redistest.Start(t, redistest.Redis7))
			testenv.User(t, s.server, "u", strings.Fields(strings.ReplaceAll(rules, "~", "~"+s.prefix))...)
			read, _ := s.readWriteLockers()
			s.hold(read, "j")
			s.hold(s.locker(), "j")
			s.expect(`lock doctor --as u`, 0, "u may not use read-write locks")
			s.env = append(s.env, "REDIS_URL=u:secret@"+s.addr)
			for _, args := range []string{"ls", "ls j", "show j", "break -y j"} {
				out := s.expect("lock "+args, 0, "api 7")
				assert.Equal(t, 1, strings.Count(out, "skipping read-write locks"), out)
			}
			s.expect(`lock show other`, 0, "other is free")
			s.expect(`lock break -y other`, exitFailure)
			s.expect(`lock show --read-write j`, exitUnreachable)
		})
	}
}

func TestInspectWithOnlyReadWritePermissions(t *testing.T) {
	s := newShell(t)
	s.use(redistest.Start(t, redistest.Redis7))
	testenv.User(t, s.server, "u", "+@all", "~"+s.prefix+"readwrite:*")
	read, _ := s.readWriteLockers()
	s.hold(read, "j")
	s.hold(semaphore.New(s.server.Client(t), 2, lock.WithPrefix(s.prefix)), "j")
	for _, args := range []string{"ls", "show j", "break -y j"} {
		s.expect("lock -u u:secret@$ADDR "+args, 0, "api 8")
	}
}

func TestShowOnServerWithoutTime(t *testing.T) {
	s := newShell(t)
	s.use(redistest.Start(t, redistest.Redis7, "--rename-command", "TIME", ""))
	s.hold(s.locker(), "j")
	s.expect(`lock show j && lock ls && lock break -y j`, 0, "broken")
}
