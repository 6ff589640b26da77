//go:build linux

package main

import (
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
)

func TestPrefixFaultsFound(t *testing.T) {
	for cause, texts := range map[string][]string{
		"line break":        {"app:\n", "app:\r", "app:\r\n", "app:\rOTHER=secret\r"},
		"white space":       {"app: ", " app:", "app:\t", "app:\u00a0", "\u3000app:", " "},
		"byte order mark":   {"\ufeffapp:"},
		"invisible":         {"app:\u200b", "\u200eapp:", "app:\x1a", "夜間\u200b"},
		"in quotes":         {`"app:"`, `'app:'`, "“app:”", "‘app:’", "`app:`", `""`, `\"app:\"`},
		"comment":           {"app: # production", "app: #production", "nightly ; billing"},
		"assignment":        {"=app:", "=", "LOCK_PREFIX=app:"},
		"has an unexpanded": {"$APP:", "job-$ENV", "a${env}", "$(APP):", "%APP%:", "{{ .App }}:"},
	} {
		for _, text := range texts {
			found := findFault(prefixFaults, "it", text)
			require.Len(t, found, 1, "%q", text)
			assert.Contains(t, found[0], cause)
			assert.NotContains(t, found[0], "secret")
		}
	}
}

func TestPrefixFaultsOrdinaryText(t *testing.T) {
	for _, text := range []string{
		"app:", "{app}:", "a name", "order:1234", "/var/lock/job", "issue #12", "Outer$Inner", "Outer$INNER",
		"price $5", "caf%C3%A9", "%EF%BB%BF", "100%", "O'Brien", `say "hi"`, "id=5", "YQ==", "café", "夜間：請求",
		"a – b", "👨\u200d🔧", "می\u200cشود", `{"id":{"n":1}}`,
	} {
		assert.Empty(t, findFault(prefixFaults, "it", text), "%q", text)
	}
}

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

// A run that accepted one of these would connect to the default address, so the checks run in this process.
func TestRunNeedsAddress(t *testing.T) {
	const unset = "unset"
	for _, c := range []struct{ variable, flags, cause string }{
		{unset, "", "REDIS_URL is not set"},
		{unset, "--verbatim -n -E 0", "REDIS_URL is not set"},
		{"", "--verbatim", "REDIS_URL is empty"},
		{"redis://", "", "REDIS_URL has no host"},
		{"rediss://:secret@:6379/1", "", "REDIS_URL has no host"},
		{"redis://:26379?master_name=m", "", "REDIS_URL has no host"},
		{"redis://h", "-u :6379", "--url has no host"},
		{unset, "-u a:1 -u :2 -u c:3", "the --url of node 1 has no host"},
		{"redis://localhost:6379", "", ""},
		{"unix:///run/redis.sock", "", ""},
		{"", "-u [::1]:6379", ""},
		{unset, "-u localhost:6379", ""},
	} {
		t.Setenv("REDIS_URL", c.variable)
		if c.variable == unset {
			require.NoError(t, os.Unsetenv("REDIS_URL"))
		}
		_, o, err := parseArgs(strings.Fields("run " + c.flags + " j true"))
		require.NoError(t, err)
		if err = o.checkRunMistakes(); c.cause == "" {
			assert.NoError(t, err, c)
			continue
		}
		require.ErrorContains(t, err, c.cause, c)
		assert.Equal(t, exitUsage, exitStatus(err), c)
		assert.NotContains(t, err.Error(), "secret")
	}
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

// These cases would connect to the default address, so they stop short of that.
func TestURLMistakesWithDefaultAddress(t *testing.T) {
	o := new(options)
	t.Setenv("REDIS_URL", "")
	require.Equal(t, []string{"REDIS_URL is empty, which selects localhost:6379"}, o.urlMistakes())

	require.NoError(t, os.Unsetenv("REDIS_URL"))
	t.Setenv("REDIS_HOST", "h")
	endpoints, err := o.endpoints()
	require.NoError(t, err)
	require.Equal(t, "localhost:6379", endpoints[0].single.Addr)
	require.Empty(t, o.urlMistakes())
	t.Setenv("\ufeffREDIS_URL", "redis://:secret@h")
	require.Equal(t, []string{`"\ufeffREDIS_URL" is set, but only REDIS_URL is read`}, o.urlMistakes())
}
