//go:build linux

package main

import (
	"fmt"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock/cmd/lock/internal/connect"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/schema"
	"github.com/lock/lock/internal/testenv"
)

// checksOtherKinds matches the script with which a run begins to look for other kinds of lock with its name.
func checksOtherKinds(args []string) bool {
	return redistest.Cmd("EVAL")(args) && strings.Contains(args[1], "redis.acl_check_cmd('PTTL', key)")
}

func TestRunWarnsOfOtherKind(t *testing.T) {
	s := newShell(t)
	flags := map[string]connect.Kind{
		"": connect.Plain, "-s": connect.ReadWrite, "-x": connect.ReadWrite, "--permits 2": connect.Semaphore,
	}
	for first, held := range flags {
		for second, k := range flags {
			if (k == connect.Semaphore) != (held == connect.Semaphore) {
				line := "lock run " + first + " j env -u LOCK_HELD lock run " + second + " j true"
				s.expect(line, 0, "j is also in use as a "+held.String())
				assert.Empty(t, s.expect("LOCK_VERBATIM=1 "+line, 0))
			}
		}
	}
	_, queue := schema.LockAndQueueKeys(s.prefix, "awaited")
	require.NoError(t, s.server.Client(t).RPush(t.Context(), queue, "waiter").Err())
	require.NoError(t, s.server.Client(t).Expire(t.Context(), queue, time.Hour).Err())
	s.expect(`lock run --permits 2 awaited true`, 0, "also in use as a plain lock")
}

func TestPlainAndReadWriteRunsWaitForEachOther(t *testing.T) {
	for _, flags := range [][2]string{{"", "-s"}, {"-s", ""}, {"", "-x"}, {"-x", ""}, {"-s", "--verbatim --verbose"}} {
		t.Run(fmt.Sprint(flags), func(t *testing.T) {
			s := newShell(t)
			s.script("job", idle+"; echo first >>log")
			first := s.command("lock run " + flags[0] + " j ./job")
			require.NoError(t, first.Start())
			s.pid("pid")
			run := "lock run " + flags[1]
			s.expect(run+" -n j touch ran", exitHeld, "j is in use as a", "-s")
			s.expect(run+" --wait 0.3 -E 3 j touch ran", 3)
			interrupted := s.start(run + " j touch ran")
			s.await("output", "waiting")
			interrupted.press("\x03")
			interrupted.exits(exitStopped)
			require.NoFileExists(t, s.path("ran"))

			second := s.start(run + " j -c 'echo second >>log'")
			s.await("output", "waiting")
			require.NoError(t, os.Remove(s.path("pid")))
			second.exits(0)
			require.NoError(t, first.Wait())
			require.Equal(t, "first\nsecond\n", s.read("log"))
		})
	}
}

func TestPlainAndSharedRunsNeverOverlap(t *testing.T) {
	s := newShell(t)
	s.skipRaceSleep()
	s.script("read", `touch r$$; test -e w && echo overlap; sleep 0.01; rm r$$; echo >>runs`)
	s.script("write", `mkdir w; ls r[0-9]* 2>/dev/null; sleep 0.01; rmdir w; echo >>runs`)
	loop := func(args string) string {
		return "for i in {1..10}; do lock run " + args + " 2>>errors || echo failed; done & "
	}
	require.Empty(t, s.expect(strings.Repeat(loop("-s j ./read")+loop("j ./write"), 2)+"wait", 0))
	require.Len(t, s.read("runs"), 40)
}

func TestWaitingPlainRunKeepsOutLaterReaders(t *testing.T) {
	s := newShell(t)
	read, _ := s.readWriteLockers()
	reader := s.hold(read, "j")
	plain := s.start(`lock run j true`)
	s.await("output", "waiting")
	s.expect(`lock run -n -s j true`, exitHeld)
	require.NoError(t, reader.Release(t.Context()))
	plain.exits(0)
}

func TestNestedReaderDoesNotWaitForPlainRun(t *testing.T) {
	s := newShell(t)
	s.script("job", idle+`; lock run -s j true 2>error`)
	outer := s.command(`lock run -s j ./job`)
	require.NoError(t, outer.Start())
	s.pid("pid")
	plain := s.start(`lock run j true`)
	s.await("output", "waiting")
	require.NoError(t, os.Remove(s.path("pid")))
	plain.exits(0)
	require.Error(t, outer.Wait())
	require.Contains(t, s.read("error"), "would deadlock")
}

// Redis loses both keys. The reader may still be working, so the run has to acquire its lock again.
func TestWaitingPlainRunChecksItsOwnLock(t *testing.T) {
	s := newShell(t)
	read, _ := s.readWriteLockers()
	s.hold(read, "j")
	plain := s.start(`lock run --ttl 1h j lock show j`)
	s.await("output", "waiting")
	require.NoError(t, s.server.Client(t).Del(t.Context(), read.Key("j"), s.locker().Key("j")).Err())
	plain.exits(0)
	s.await("output", "held by")
}

func TestMinHoldDoesNotCrossKinds(t *testing.T) {
	s := newShell(t)
	s.expect(`lock run --min-hold 1h a true && lock run -n -s a true`, 0)
	s.expect(`lock run --min-hold 1h -s b true && lock run -n b true`, 0)
}

func TestMinHoldCountsFromEndOfWaitForReader(t *testing.T) {
	s := newShell(t)
	read, _ := s.readWriteLockers()
	reader := s.hold(read, "j")
	plain := s.start(`lock run --min-hold 1h j true`)
	s.await("output", "waiting")
	released := time.Now()
	require.NoError(t, reader.Release(t.Context()))
	plain.exits(0)
	left := s.server.Client(t).PTTL(t.Context(), s.locker().Key("j")).Val()
	require.Greater(t, left+time.Since(released), time.Hour)
}

func TestRunThatGivesWayStartsNoMinHold(t *testing.T) {
	s := newShell(t)
	const inner = " env -u LOCK_HELD lock run -n --min-hold 1h "
	s.expect(`lock run -s j`+inner+`j true`, exitHeld)
	s.expect(`lock run -n j`+inner+`-x j true`, exitHeld, "as a plain lock")
	s.expect(`lock run -n -x j true`, 0)
}

func TestRunNeedsCheckOfRival(t *testing.T) {
	s := newShell(t)
	checks := s.proxy().On(redistest.Cmd("PTTL"), loading)
	s.expect(`lock run -n j touch ran`, exitUnreachable, "cannot check", "LOADING")
	s.expect(`lock run -n --permits 2 j true`, 0)
	p := s.start(`lock run j touch ran`)
	s.await("output", "cannot check")
	require.NoFileExists(t, s.path("ran"))
	checks.Off()
	p.exits(0)
	require.FileExists(t, s.path("ran"))
}

// The reader gives way between the checks.
func TestPlainRunWithNoWaitChecksTwice(t *testing.T) {
	s := newShell(t)
	read, _ := s.readWriteLockers()
	reader := s.hold(read, "j")
	proxy := s.proxy()
	var checks atomic.Int32
	proxy.On(func(args []string) bool {
		if checksOtherKinds(args) && checks.Add(1) == 2 {
			assert.NoError(t, reader.Release(t.Context()))
		}
		return false
	}, loading)
	s.expect(`lock run -n j true`, 0)
}

func TestRunWithDocumentedPermissionsIsSilent(t *testing.T) {
	for _, version := range []redistest.Kind{redistest.Redis6, redistest.Redis7} {
		t.Run(string(version), func(t *testing.T) {
			s := newShell(t)
			s.use(redistest.Start(t, version))
			rules := "~" + s.prefix + "lock:* ~" + s.prefix + "queue:* &* +set +get +del +pttl +pexpire +eval " +
				"+evalsha +ping +info +rpush +lpush +lpop +lpos +lrem +llen +time +publish +client"
			testenv.User(t, s.server, "u", strings.Fields(rules)...)
			require.Empty(t, s.expect(`lock run -s j lock -u u:secret@$ADDR run j true`, 0))
			if version == redistest.Redis7 {
				for _, entry := range testenv.Must(s.server.Client(t).ACLLog(t.Context(), 10).Result()) {
					assert.NotEqual(t, "key", entry.Reason, entry.Object)
				}
			}
			s.expect(`lock run j lock run --permits 2 j true`, 0, "also in use")
		})
	}
}

func TestRunNestedWithNoWait(t *testing.T) {
	s := newShell(t)
	s.expect(`lock run -s j lock run -n -s j true`, 0, "an enclosing lock run")
	assert.Empty(t, s.expect(`lock run --permits 2 j lock run -n --permits 2 j true`, 0))
}

func TestRunWarningToFullPipeDoesNotBlock(t *testing.T) {
	for name, inner := range map[string]string{"other kind": "lock run --permits 2 j", "nested": "lock run -s j"} {
		t.Run(name, func(t *testing.T) {
			s := newShell(t)
			r, w, err := os.Pipe()
			require.NoError(t, err)
			defer r.Close()
			defer w.Close()
			require.NoError(t, w.SetWriteDeadline(time.Now().Add(time.Second)))
			_, err = w.Write(make([]byte, 4<<20))
			require.ErrorIs(t, err, os.ErrDeadlineExceeded)
			c := s.command("lock run -s j " + inner + " touch ran")
			c.Stderr = w
			require.NoError(t, c.Run())
			require.FileExists(t, s.path("ran"))
		})
	}
}

// Status 70 would mean that the command had started.
func TestRunThatLosesLockDuringCheckIsNotStarted(t *testing.T) {
	s := newShell(t)
	proxy := s.proxy()
	proxy.On(checksOtherKinds, redistest.ReplyError("ERR proxy failed")).Times(1)
	proxy.On(testenv.Renewals, redistest.DelayReply(time.Minute))
	s.expect(`lock run -n --ttl 800ms j touch ran`, exitUnreachable, "command not started")
	require.NoFileExists(t, s.path("ran"))
}
