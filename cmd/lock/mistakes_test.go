//go:build linux

package main

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
)

func TestRunMistakeRefusedBeforeConnecting(t *testing.T) {
	s := newShortShell(t)
	proxy := s.proxy()
	for line, want := range map[string]string{
		`LOCK_PREFIX=$'app:\r' lock run j`:                           `LOCK_PREFIX "app:\r" ends with a line break`,
		`LOCK_PREFIX='"app:"' lock run -n -E 0 j`:                    "is in quotes",
		`LOCK_PREFIX='a ' lock run --keys --grace-period 1 j`:        "white space",
		`LOCK_PREFIX='a ' LOCK_VERBATIM=0 lock run j`:                "--verbatim",
		`lock run --prefix '${APP}:' j`:                              `--prefix "${APP}:" has an unexpanded`,
		`lock run --prefix $UNSET -n j`:                              "--prefix has no value",
		`env -u LOCK_PREFIX $'\xef\xbb\xbfLOCK_PREFIX=a' lock run j`: `"\ufeffLOCK_PREFIX" is set`,
		`env -u LOCK_PREFIX 'LOCK_PREFIX = a' lock run j`:            "only LOCK_PREFIX is read",
		`env -u LOCK_PREFIX 'export LOCK_PREFIX=a' lock run j`:       "only LOCK_PREFIX is read",
	} {
		s.expect(line+" touch ran", exitUsage, want)
	}
	require.Zero(t, proxy.Connections())
	require.NoFileExists(t, s.path("ran"))
}

func TestRunMistakeWarning(t *testing.T) {
	s := newShortShell(t)
	for line, want := range map[string]string{
		`lock run --keys --prefix a $LOCK_PREFIX true`: "not added",
		`lock run $'j\r' true`:                         `the name "j\r"`,
		`lock run --permits 2 -- ' j' -- true`:         "white space",
	} {
		s.expect(line, 0, "warning", want)
		assert.Empty(t, s.expect("export LOCK_VERBATIM=1; "+line, 0))
	}
}

func TestRunWorkingLineIsSilent(t *testing.T) {
	s := newShortShell(t)
	for _, line := range []string{
		`LOCK_PREFIX= lock run $RANDOM$$ true`, `lock run --prefix "" $RANDOM$$ true`,
		`env -u LOCK_PREFIX LOCK_PREFX=a REDIS_LOCK_PREFIX=a lock run $RANDOM$$ true`,
		`lock run backup- true`, `lock run :job: true`, `lock run '"$HOME"' true`, `lock run a–b true`,
		`lock run ${LOCK_PREFIX}lock:j true`, `lock run $REDIS_URL true`, `lock run -- env true`,
		`lock run j true --prefix=a --shared --url $REDIS_URL`, `lock -u $ADDR/0?db= run j true`,
		`P=$LOCK_PREFIX; LOCK_PREFIX='a ' lock run --prefix $P j true`,
		`P=$LOCK_PREFIX; LOCK_PREFIX='a ' lock run --keys $P/j true`,
		`REDIS_URL= lock -u $ADDR run j true`, `lock run --min-hold 1 m true; lock run m true`,
	} {
		assert.Empty(t, s.expect(line, 0), line)
	}
}

func TestOddLockStaysReachable(t *testing.T) {
	s := newShortShell(t)
	s.hold(s.locker().With(lock.WithPrefix(s.prefix+"\r")), "j ")
	s.env = append(s.env, "LOCK_PREFIX="+s.prefix+"\r")
	s.expect(`lock run -n --verbatim 'j ' true`, exitHeld)
	s.expect(`LOCK_VERBATIM=1 lock run -n 'j ' true`, exitHeld)
	s.expect(`lock doctor >/dev/null; true`, 0, "ends with a line break")
	s.expect(`lock show 'j '`, 0, "ends with a line break", "is held")
	require.Regexp(t, `^{"name":"j ",.*}\n$`, s.expect(`lock ls --json 2>/dev/null`, 0))
	s.expect(`lock break -y 'j '`, 0, "broken")
}

// The TLS flag is invalid, so that even a run that accepts the default address does not connect to it.
func TestRunWithoutAddressShowsHowToSetOne(t *testing.T) {
	s := newUnconnectedShell(t)
	const run = "lock run --key k -n -E 0 j touch ran"
	s.expect(run, exitUsage, "REDIS_URL=redis://HOST:6379", "--url HOST:6379", "REDIS_URL=redis://localhost:6379")
	out := s.expect("env 'export REDIS_URL=redis://:secret@h' "+run, exitUsage, `"export REDIS_URL" is set`)
	assert.NotContains(t, out, "secret")
	assert.NoFileExists(t, s.path("ran"))
}
