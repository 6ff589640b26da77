//go:build linux

package main

import (
	"encoding/json"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/cmd/lock/internal/connect"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/semaphore"
)

func TestShowHeldLock(t *testing.T) {
	s := newShortShell(t)
	s.hold(s.locker(), "job")
	s.expect(`lock show job`, 0, "job is held by api 7")
	require.Regexp(t, `job +held +api 7 +\d+s +\S+ +0\n`, s.expect(`lock ls 'j*'`, 0))
	require.Regexp(t,
		`^{"name":"job","state":"held","owner":"api 7","since":".+","remaining_seconds":.+,"waiting":0}\n$`,
		s.expect(`lock --json ls`, 0))
}

// jsonEntry is a line of lock ls --json, or the output of lock show --json.
type jsonEntry struct {
	Name    string
	Readers []struct{ Owner string }
	Waiters []struct{ Reads bool }
}

func TestShowSuggestsName(t *testing.T) {
	s := newShell(t)
	s.use(redistest.Start(t, redistest.Redis7))
	s.hold(s.locker(), "job")
	s.hold(s.locker().With(connect.NamesAreKeys), "mutex")
	s.hold(s.locker().With(lock.WithPrefix("")), "nightly")
	s.expect(`lock --prefix= show lock:nightly`, 0, "did you mean nightly?")
	s.expect(`lock --prefix= break -y ${LOCK_PREFIX}lock:job`, exitFailure, `--prefix "`+s.prefix+`" job?`)
	s.expect(`lock show 'job '`, 0, "did you mean job,")
	s.expect(`lock ls $REDIS_URL`, 0, "use --url")
	s.expect(`lock show mutex`, 0, "pass --keys")
	s.expect(`lock show 'j*'`, 0, "lock ls")
	s.expect(`lock show 'other '`, 0, "white space")
	s.expect(`lock show --keys job`, 0, "omit --keys")
	s.expect(`lock show --semaphore job`, 0, "omit --semaphore")
	sem := semaphore.New(s.server.Client(t), 2, lock.WithPrefix(s.prefix))
	s.hold(sem, "pool")
	s.expect(`lock show `+sem.Key("pool"), 0, "did you mean pool?")
}

func TestShowKeyWithoutTTL(t *testing.T) {
	s := newShell(t)
	require.NoError(t, s.server.Client(t).Set(t.Context(), s.prefix+"lock:j", "x", 0).Err())
	s.expect(`lock show j; lock ls`, 0, "never expires", "forever")
	s.expect(`lock break -y j`, exitUnreachable, "may be other data", "--now")
	s.expect(`lock break -y --now j`, 0, "j is free.\n")
	s.expect(`lock show j`, 0, "If you expected a holder")
}

func TestShowAndBreakSemaphore(t *testing.T) {
	s := newShell(t)
	sem := semaphore.New(s.server.Client(t), 2, lock.WithPrefix(s.prefix))
	s.hold(sem.With(lock.WithOwner("first")), "j")
	s.hold(sem.With(lock.WithOwner("second")), "j")
	s.expect(`lock show j`, 0, "2 of 2", "first", "second")
	s.expect(`lock show --keys `+sem.Key("j"), 0, "2 of 2")
	s.expect(`lock ls`, 0, "held(2/2)  first", "held(2/2)  second")
	s.expect(`lock show --json j`, 0, `"permits":2,"holders":[{"state":"held"`)
	s.expect(`lock break -y --now j`, exitUsage, "live holder")
	s.expect(`lock break -y j --reason stuck`, 0, "stuck")
	s.hold(s.locker(), "j")
	s.expect(`lock show j`, 0, "api 7", "--semaphore")
	s.expect(`lock break -y --now --semaphore j`, 0, "1 of 2")
	require.NotContains(t, s.expect(`lock ls j`, 0, "api 7", "held(1/2)"), "broken")
	s.hold(sem, "j")
}

func TestListWithoutSemaphorePermissions(t *testing.T) {
	s := newShell(t)
	s.use(redistest.Start(t, redistest.Redis7))
	testenv.User(t, s.server, "u", "+@all", "~"+s.prefix+"lock:*")
	s.hold(s.locker(), "j")
	s.hold(semaphore.New(s.server.Client(t), 2, lock.WithPrefix(s.prefix)), "k")
	s.expect(`lock -u u:secret@$ADDR ls`, 0, "api 7", "skipping semaphores")
	s.expect(`lock -u u:secret@$ADDR show j`, 0, "api 7")
	require.NotContains(t, s.expect(`lock -u u:secret@$ADDR --prefix other show j`, exitUnreachable), "semaphores")
}

func TestOutputQuotesText(t *testing.T) {
	s := newShell(t)
	const text = "a\x1b[2J\u009b\u202e\tb"
	value := "00000000-0000-8000-8000-000000000000:broken 1 " + text + "\n" + text
	name := text + "\nforged"
	require.NoError(t, s.server.Client(t).Set(t.Context(), s.prefix+"lock:"+name, value, time.Hour).Err())
	s.env = append(s.env, "N="+name)
	s.start(`lock watch`)
	s.await("output", strconv.Quote(name))
	out := s.read("output") + s.expect(
		`lock ls; lock ls --json; lock show "$N"; lock break -y "$N"; lock run -n "$N" true`, exitHeld)
	require.NotRegexp(t, "[^ -~\r\n]|\nforged", out)
	var row jsonEntry
	require.NoError(t, json.Unmarshal([]byte(s.expect(`lock ls --json`, 0)), &row))
	require.Equal(t, name, row.Name)
}

func TestWatchNameWithoutScan(t *testing.T) {
	s := newShortShell(t)
	proxy, lk := s.proxy(), s.hold(s.locker(), "j*")
	p := s.start(`exec lock watch --every 50ms 'j\*'`)
	s.await("output", "j*  held by api 7")
	require.NoError(t, lk.Release(t.Context()))
	s.await("output", "j*  free")
	p.press("\x03")
	p.exits(0)
	require.Equal(t, 1, strings.Count(s.read("output"), "held"))
	require.Zero(t, proxy.Count(redistest.Cmd("SCAN")))
}

func TestWatchMarksOnlyNewLease(t *testing.T) {
	s := newShell(t)
	l := s.locker()
	s.hold(l, "j")
	p := s.start(`exec lock watch --every 50ms j`)
	s.await("output", "j  held by")
	s.expect(`lock break -y j`, 0)
	s.await("output", "broken")
	require.NotContains(t, s.read("output"), "new lease")
	require.NoError(t, s.server.Client(t).Set(t.Context(), l.Key("j"), "another", time.Hour).Err())
	s.await("output", "(new lease)")
	p.press("\x03")
	p.exits(0)
}

func TestListHintsAtPrefix(t *testing.T) {
	s := newShortShell(t)
	s.hold(s.locker(), "j")
	for _, pattern := range []string{"", "j", "'j*'"} {
		s.expect(`lock ls --prefix other: `+pattern+` 2>&1 >list`, 0,
			" If you expected a holder, check the URL and its database, the prefix and --keys.")
		require.Regexp(t, `^NAME.*\n$`, s.read("list"))
		require.Empty(t, s.expect(`lock ls --json --prefix other: `+pattern, 0))
		require.Empty(t, s.expect(`lock ls `+pattern+` 2>&1 >list`, 0))
	}
}

func TestListSortsRows(t *testing.T) {
	s := newShell(t)
	s.hold(semaphore.New(s.server.Client(t), 2, lock.WithPrefix(s.prefix)), "c")
	for name := range strings.FieldsSeq("f b e a d") {
		s.hold(s.locker(), name)
	}
	require.Equal(t, "NAME a b c d e f\n", s.expect(`lock ls | cut -d ' ' -f 1 | xargs`, 0))
}

func TestListPrintsEveryPage(t *testing.T) {
	s := newShell(t)
	s.use(redistest.Start(t, redistest.Redis7))
	pipe := s.server.Client(t).Pipeline()
	const locks = 1500
	for i := range locks {
		pipe.Set(t.Context(), s.prefix+"lock:"+strconv.Itoa(i), "x", time.Hour)
	}
	testenv.Must(pipe.Exec(t.Context()))
	rows := slices.Collect(strings.Lines(s.expect(`lock ls`, 0)))[1:]
	require.Len(t, rows, locks)
	require.False(t, slices.IsSorted(rows), "each page is sorted on its own, so these locks fit on one")
}

func TestListShowsProgress(t *testing.T) {
	s := newShell(t)
	scan := s.proxy().On(redistest.Cmd("SCAN"), redistest.HoldReply())
	p := s.start(`lock ls >list`)
	s.await("output", "scanning: 0 found")
	scan.Release()
	_ = p.cmd.Wait() // on a slow machine the scan may have timed out
	require.Regexp(t, `^NAME.*\n$`, s.read("list"))
}

func TestBreakConfirmation(t *testing.T) {
	s := newShortShell(t)
	lk := s.hold(s.locker(), "j")
	s.expect(`lock break j`, exitUsage, "--yes")
	ask := func(flags string) *session {
		p := s.start(`lock break j ` + flags)
		s.await("output", "[y/N]")
		return p
	}
	for keys, status := range map[string]int{"n\n": exitFailure, "\x03": exitStopped} {
		p := ask("")
		p.press(keys)
		p.exits(status)
	}
	p := ask("")
	require.NoError(t, lk.Release(t.Context()))
	p.press("y\n")
	p.exits(exitHeld)
	s.await("output", "has become free")

	lk = s.hold(s.locker(), "j")
	p = ask("--now")
	require.NoError(t, lk.Release(t.Context()))
	lk = s.hold(s.locker(), "j")
	p.press("y\n")
	p.exits(exitHeld)

	p = ask("--reason stuck")
	p.press("Yes\n")
	p.exits(0)
	require.ErrorIs(t, lk.Extend(t.Context(), 2*time.Hour), lock.ErrBroken)
}

func TestShowAndBreakExtendedLock(t *testing.T) {
	s := newShortShell(t)
	lk := s.hold(s.locker(), "j")
	require.NoError(t, lk.Extend(t.Context(), 12*time.Hour))
	require.NoError(t, lk.Extend(t.Context(), time.Hour)) // as a renewal does
	require.Greater(t, testenv.Must(s.locker().Inspect(t.Context(), "j")).Remaining, 11*time.Hour)
	for _, line := range []string{`lock show j`, `lock break -y j`} {
		s.expect(line, 0, "held by api 7", "does not show that the holder is dead", "exceeds the holder's TTL")
	}
	s.expect(`lock run -n j true`, exitHeld)
	require.ErrorIs(t, lk.Extend(t.Context(), time.Hour), lock.ErrBroken)
}

func TestShowAndBreakLiveClaim(t *testing.T) {
	s := newShell(t)
	l := s.locker()
	claim := testenv.Must(l.TryClaim(t.Context(), "j", "", 12*time.Hour))
	require.NotContains(t, s.expect(`lock show j`, 0, "live claim", "--now"), "unless renewed")
	s.expect(`lock break -y j && lock run -n j true`, exitHeld, "live claim")
	_, err := l.ExtendClaim(t.Context(), "j", claim.Token, time.Hour)
	require.ErrorIs(t, err, lock.ErrLost)
	s.expect(`lock break -y --now j && lock run -n j true`, 0)
}

func TestShowOwnerCannotImitateBreak(t *testing.T) {
	s := newShortShell(t)
	s.hold(s.locker().With(lock.WithOwner("bob, broken by root")), "comma")
	s.hold(s.locker().With(lock.WithOwner("bob\nby root\x1b[2J")), "control")
	s.hold(s.locker().With(lock.WithOwner("Doe, Jane")), "plain")
	s.expect(`lock show comma`, 0, `comma is held by "bob, broken by root".`)
	s.expect(`lock show plain`, 0, "plain is held by Doe, Jane.")
	s.expect(`lock show control`, 0, "control is held by bob\ufffdby root\ufffd[2J.")
}

// Without --every, these rounds would begin 6 s apart, and the wait for the last would time out.
func TestWatchKeepsGivenIntervalIfScansAreSlow(t *testing.T) {
	const rounds, scansPerRound = 8, 3 // one scan for each kind of lock
	s := newShell(t)
	s.use(redistest.Start(t, redistest.Redis7))
	scans := s.proxy().On(redistest.Cmd("SCAN"), redistest.DelayReply(200*time.Millisecond))
	s.start(`lock watch --every 10ms`)
	scans.Wait(t, rounds*scansPerRound)
}
