package runbooks

// This file tests that the script refuses to start what it cannot finish.

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock/internal/redistest"
)

// requireRefusal requires that the script names a cause and changes nothing.
func (p procedure) requireRefusal(s *site, cause string) {
	s.t.Helper()
	settings := s.settings()
	require.Contains(s.t, s.run(p.command, notSwitched), cause)
	require.Equal(s.t, settings, s.settings())
	s.do(s.servers[0], "SET", "writable", "")
}

func TestSwitchoverRefusesWrongProcedure(t *testing.T) {
	t.Parallel()
	standalone.requireRefusal(sentinelSite(t, redistest.Redis7), "Sentinel monitors")
}

func TestSwitchoverRefusesSecondRun(t *testing.T) {
	t.Parallel()
	s := sentinelSite(t, redistest.Redis7)
	settings := s.settings()
	// With site.before, the whole second run would have to fit into the time limit of one command.
	const hook = `timeout() {
		[[ $* != *"CLIENT PAUSE"* ]] || BASH_ENV= bash switchover.sh sentinel %s %s
		command timeout "$@"
	}`
	file := filepath.Join(t.TempDir(), "hook")
	require.NoError(t, os.WriteFile(file, fmt.Appendf(nil, hook, s.sentinels[1].Addr(), redistest.SentinelName), 0o600))
	s.env = []string{"BASH_ENV=" + file}
	require.Contains(t, s.run(sentinel.command, switched), "not switched: another run is in progress")
	s.awaitNewPrimary()
	require.Equal(t, settings, s.settings())
}

func TestSwitchoverAsACLUser(t *testing.T) {
	script, err := os.ReadFile("../../docs/switchover.sh")
	require.NoError(t, err)
	documented := regexp.MustCompile(`(?m)^# +(.*[+]replicaof.*)$`).FindStringSubmatch(string(script))
	require.NotNil(t, documented, "the script's comment lists no ACL rules with +replicaof")
	for _, p := range []procedure{standalone, sentinel} {
		p.each(t, []redistest.Kind{redistest.Redis7}, func(s *site) {
			s.env = []string{"REDIS_CLI=redis-cli --user operator", "REDISCLI_AUTH=secret"}
			setRules := func(rules string) {
				for _, server := range s.servers {
					require.NoError(s.t,
						s.admins[server].ACLSetUser(s.t.Context(), "operator", strings.Fields(rules)...).Err())
				}
			}
			setRules("on >secret +@all -replicaof")
			p.requireRefusal(s, "refuses REPLICAOF")
			if s.sentinels != nil {
				setRules("+@all -client|unpause")
				p.requireRefusal(s, "refuses CLIENT UNPAUSE")
			}
			setRules("-@all " + documented[1])
			require.NotContains(s.t, s.run(p.command, switched), "NOPERM")
			s.awaitNewPrimary()
		})
	}
}

func TestSwitchoverRefusesWrongReplicationPassword(t *testing.T) {
	t.Parallel()
	s := sentinelSite(t, redistest.Redis7)
	for _, server := range s.servers {
		s.do(server, "ACL", "SETUSER", "replica", "on", ">current", "+psync", "+replconf", "+ping")
		s.do(server, "CONFIG", "SET", "masteruser", "replica", "masterauth", "current")
	}
	for user, password := range map[string]string{"replica": "outdated", "": "current"} {
		s.do(s.servers[0], "CONFIG", "SET", "masteruser", user, "masterauth", password)
		sentinel.requireRefusal(s, "masteruser and masterauth")
	}
	s.do(s.servers[0], "CONFIG", "SET", "masteruser", "replica", "masterauth", "current")
	sentinel.requireSwitch(s)
}

func TestSwitchoverRefusesMissingPermission(t *testing.T) {
	for denied, p := range map[string]procedure{"pubsub": standalone, "sentinel|get-master-addr-by-name": sentinel} {
		t.Run(p.command, func(t *testing.T) {
			t.Parallel()
			s := sentinelSite(t, redistest.Redis7)
			restricted := s.servers[0]
			if p.command == sentinel.command {
				restricted = s.sentinels[0]
			}
			s.do(restricted, "ACL", "SETUSER", "default", "-"+denied)
			p.requireRefusal(s, "NOPERM")
		})
	}
}

func TestSwitchoverRefusesMissingReplicationUser(t *testing.T) {
	t.Parallel()
	s := sentinelSite(t, redistest.Redis7)
	s.protectReplication()
	sentinel.requireRefusal(s, "masteruser and masterauth")
}

// The first run has promoted a replica, but has not restored the Sentinels.
func TestSwitchoverRefusesSecondRunOnNewPrimary(t *testing.T) {
	t.Parallel()
	s := sentinelSite(t, redistest.Redis7)
	s.before("down-after-milliseconds 5000", "exit 1")
	s.run(sentinel.command, switched)
	primary := s.awaitNewPrimary()
	s.await(func(c *assert.CollectT) {
		require.Contains(c, s.info(s.sentinels[0], "master0"), "address="+primary.Addr()+",")
	})
	s.awaitSentinelLinks()
	s.env = nil
	require.Contains(t, s.run(sentinel.command, notSwitched), "another run is in progress")
}

// useDate puts a date on the PATH that passes its format through a sed script.
func (s *site) useDate(script string) {
	s.t.Helper()
	s.wrapDate(fmt.Sprintf(`"$(echo "$1" | sed '%s')"`, script))
}

// wrapDate puts a date on the PATH that runs the real one with args, which are shell words.
func (s *site) wrapDate(args string) {
	s.t.Helper()
	date, err := exec.LookPath("date")
	require.NoError(s.t, err)
	dir := s.t.TempDir()
	text := fmt.Appendf(nil, "#!/bin/sh\nexec %s %s\n", date, args)
	syscall.ForkLock.RLock() // a concurrent fork would make exec fail with ETXTBSY
	defer syscall.ForkLock.RUnlock()
	require.NoError(s.t, os.WriteFile(filepath.Join(dir, "date"), text, 0o700))
	s.env = append(s.env, "PATH="+dir+":"+os.Getenv("PATH"))
}

func TestSwitchoverWithOtherDates(t *testing.T) {
	t.Parallel()
	s := sentinelSite(t, redistest.Redis7)
	// BSD and BusyBox may print a letter, the directive or nothing for %N.
	for _, printed := range []string{"N", "%%N", ""} {
		s.useDate("s/%3*N/" + printed + "/")
		sentinel.requireRefusal(s, "needs a date")
	}
	s.useDate("s/%3N/%N/") // uutils 0.8 ignores the width
	sentinel.requireSwitch(s)
}
