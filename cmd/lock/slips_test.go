//go:build linux

package main

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
)

func TestTextSlipsFound(t *testing.T) {
	for _, c := range []struct {
		cause   string
		certain bool
		texts   []string
	}{
		{"line break", true, []string{"app:\n", "app:\r", "app:\r\n", "app:\rOTHER=secret\r"}},
		{"white space", true, []string{"app: ", " app:", "app:\t", "app:\u00a0", "\u3000app:", " "}},
		{"byte order mark", true, []string{"\ufeffapp:"}},
		{"invisible", true, []string{"app:\u200b", "\u200eapp:", "app:\x1a", "夜間\u200b"}},
		{"in quotes", true, []string{`"app:"`, `'app:'`, "“app:”", "‘app:’", "`app:`", `""`, `\"app:\"`}},
		{"comment", true, []string{"app: # production", "app: #production", "nightly ; billing"}},
		{"assignment", true, []string{"=app:", "=", "LOCK_PREFIX=app:"}},
		{"has an unexpanded", true, []string{"$APP:", "job-$ENV", "a${env}", "$(APP):", "%APP%:", "{{ .App }}:"}},
		{"may have an unexpanded", false, []string{"$app:", "job:$id"}},
		{"stray quote", false, []string{`"app:`, `app:"`, `"app":`}},
		{"invisible", false, []string{"a\u00a0b", "a\u200bb", "a\u00adb", "a\u200db", "a\nsecret"}},
		{"UTF-8", false, []string{"\xff\xfeapp:", "caf\xe9"}},
		{"typographic", false, []string{"nightly–billing", "a\u2011b", "app："}},
		{"escaped", false, []string{`app:\n`}},
		{"colon", false, []string{":job"}},
	} {
		for _, text := range c.texts {
			slips := textSlips("it", text)
			require.Len(t, slips, 1, "%q", text)
			assert.Contains(t, slips[0].cause, c.cause)
			assert.NotContains(t, slips[0].cause, "secret")
			assert.Equal(t, c.certain, slips[0].certain, slips[0].cause)
		}
	}
}

func TestTextSlipsOrdinaryText(t *testing.T) {
	for _, text := range []string{
		"app:", "{app}:", "a name", "order:1234", "/var/lock/job", "issue #12", "Outer$Inner", "Outer$INNER",
		"price $5", "caf%C3%A9", "%EF%BB%BF", "100%", "O'Brien", `say "hi"`, "id=5", "YQ==", "café", "夜間：請求",
		"a – b", "👨\u200d🔧", "می\u200cشود", `{"id":{"n":1}}`,
	} {
		assert.Empty(t, textSlips("it", text), "%q", text)
	}
}

func TestSimilar(t *testing.T) {
	for typed, want := range map[string]bool{
		"lock_prefix": true, "LOCKPREFIX": true, "LOCK_PREFX": true, "LOCK_PERFIX": true, "LOCK_PREFFIX": true,
		"LOCK_PREFIC": true, "LOCK_PREFI": true, "LOCK_PREFXI": true,
		"BLOCK_PREFIX": false, "LOG_PREFIX": false, "LOCK_PREFIX_OLD": false, "LOCK_NAME": false, "_": false,
	} {
		assert.Equal(t, want, similar(typed, "LOCK_PREFIX"), typed)
	}
}

func TestRunSlipRefusedBeforeConnecting(t *testing.T) {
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

func TestRunSlipWarning(t *testing.T) {
	s := newShortShell(t)
	s.script("job", "")
	name := strings.TrimSuffix(s.prefix, ":") // unique, also without the prefix
	for line, want := range map[string]string{
		`LOCK_PREFIX= lock run NAME true`:                    "LOCK_PREFIX is empty",
		`lock run --prefix "$UNSET" NAME true`:               "--prefix is empty",
		`env -u LOCK_PREFIX LOCK_PREFX=a lock run NAME true`: `"LOCK_PREFX" is set`,
		`lock run --keys --prefix a NAME true`:               "not added",
		`lock run $'j\r' true`:                               `the name "j\r"`,
		`lock run --permits 2 -- ' j' -- true`:               "white space",
		`lock run billing-$UNSET true`:                       "ends with a separator",
		`lock run ${LOCK_PREFIX}lock:j true`:                 "needs --keys",
		`lock run $UNSET -- env true`:                        `the program "env" is taken as the name`,
		`lock run j job --prefix=a`:                          "--prefix follows the command",
		`lock run j job --shared`:                            "--shared follows the command",
		`lock run j job --url $REDIS_URL`:                    "--url follows the command",
		`lock -u $ADDR/0?db= run j true`:                     "empty db",
	} {
		line = strings.ReplaceAll(line, "NAME", name)
		s.expect(line, 0, "warning", want)
		assert.Empty(t, s.expect("export LOCK_VERBATIM=1; "+line, 0))
	}
}

func TestRunWithoutSlipIsSilent(t *testing.T) {
	s := newShortShell(t)
	s.script("job", "")
	for _, line := range []string{
		`lock run j -- job --prefix=a`, `lock run --prefix $LOCK_PREFIX j job --prefix=a`,
		`lock run j job --url https://example.com`, `lock run job job`, `lock run -- job ./job`,
		`lock run -- env -- true`, `lock run -- j true`, `LOCK_PREFX=a REDIS_HOST=h lock run j true`,
		`P=$LOCK_PREFIX; LOCK_PREFIX='a ' lock run --prefix $P j true`,
		`P=$LOCK_PREFIX; LOCK_PREFIX='a ' lock run --keys $P/j true`,
		`REDIS_URL= lock -u $ADDR run j true`,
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
	s.expect(`lock show 'j '`, 0, "ends with a line break", "is held")
	require.Regexp(t, `^{"name":"j ",.*}\n$`, s.expect(`lock ls --json 2>/dev/null`, 0))
	s.expect(`lock break -y 'j '`, 0, "broken")
}

func TestDoctorWarnsOfSlip(t *testing.T) {
	newShell(t).expect(`lock doctor --prefix '"app:"' >/dev/null`, 0, "is in quotes")
}

// These cases would connect to the default address, so they stop short of that.
func TestURLSlipsWithDefaultAddress(t *testing.T) {
	o := &options{args: []string{"j", "true"}, separator: -1}
	t.Setenv("REDIS_URL", "")
	err := o.checkRunSlips()
	require.ErrorContains(t, err, "REDIS_URL is empty")
	require.Equal(t, exitUsage, exitStatus(err))

	require.NoError(t, os.Unsetenv("REDIS_URL"))
	for name, certain := range map[string]bool{
		"REDIS_URI": false, "redis_url": false, "REDIS_HOST": false, "\ufeffREDIS_URL": true,
	} {
		t.Setenv(name, "redis://:secret@h")
		want := slip{fmt.Sprintf("%q is set, but only REDIS_URL is read", name), certain}
		assert.Contains(t, o.urlSlips(), want)
	}
}

func TestURLSlips(t *testing.T) {
	for urls, want := range map[string]string{
		"redis://:secret@:6379/0":             "no host",
		":6379":                               "no host",
		"redis://h:/1":                        "empty port",
		"h:1?db=":                             "empty db",
		"h:1/1?db=2":                          "several database numbers",
		"h:1?master_name=a&master_name=b":     "several master names",
		"h:1#/2":                              "after a #",
		":secret@a:1,:secret@b:1":             "several servers",
		"h:1?master_name=m&addr=a,b:1":        "several servers",
		"a:1/1 b:1/1 c:1":                     "different database numbers",
		"a:1/0 b:1 c:1/ d:1?db=0 unix:///r":   "",
		"redis://u:a,b@h/1?db=1":              "",
		"h:1#label":                           "",
		"h:1?master_name=m&addr=a:1&addr=b:1": "",
	} {
		slips := (&options{urls: strings.Fields(urls)}).urlSlips()
		if want == "" {
			assert.Empty(t, slips, urls)
		} else if assert.Len(t, slips, 1, urls) {
			assert.Contains(t, slips[0].cause, want)
			assert.NotContains(t, slips[0].cause, "secret")
			assert.False(t, slips[0].certain, urls)
		}
	}
}
