package runbooks

// This file tests what the servers start with after a switchover.

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock/internal/redistest"
)

// requireRestartsAs restarts a server, which must at once have the given primary, or none.
func (s *site) requireRestartsAs(server *redistest.Server, primaryPort string) {
	s.t.Helper()
	server.Restart(s.t)
	require.NotEmpty(s.t, s.info(server, "role"))
	require.Equal(s.t, primaryPort, s.info(server, "master_port"))
}

// protectReplication makes the servers replicate as a user with a password. The primary, which
// has never been a replica, lacks those settings.
func (s *site) protectReplication() {
	s.t.Helper()
	for _, server := range s.servers {
		s.do(server, "ACL", "SETUSER", "replica", "on", ">secret", "+psync", "+replconf", "+ping")
		s.do(server, "ACL", "SETUSER", "default", "-psync", "-sync")
	}
	for _, replica := range s.servers[1:] {
		s.do(replica, "CONFIG", "SET", "masteruser", "replica")
		s.do(replica, "CONFIG", "SET", "masterauth", "secret")
	}
}

func TestSentinelSwitchoverSavesRolesAndPassword(t *testing.T) {
	for _, kind := range redistest.Kinds() {
		t.Run(string(kind), func(t *testing.T) {
			t.Parallel()
			s := sentinelSite(t, kind)
			old := s.servers[0]
			s.protectReplication()
			settings := s.settings()
			sentinel.requireRefusal(s, "with CONFIG SET, and the switchover will save them")
			s.do(old, "CONFIG", "SET", "masteruser", "replica")
			s.do(old, "CONFIG", "SET", "masterauth", "secret")
			require.NotContains(t, s.run(sentinel.command, switched), "must have")
			primary := s.awaitNewPrimary()

			for _, each := range s.sentinels { // so that none can correct a role
				each.Pause()
			}
			s.requireRestartsAs(old, port(primary))
			s.requireRestartsAs(s.servers[2], port(primary))
			s.awaitReplicas(primary)
			s.requireRestartsAs(primary, "")
			for _, each := range s.sentinels {
				each.Resume()
			}
			require.Equal(t, settings, s.settings(), "a temporary setting was saved")
		})
	}
}

func TestSentinelSwitchoverNamesRoleThatItCannotSave(t *testing.T) {
	// Each value has cases for the script's commands to the old primary, in sh. $0 is the wrapper's path.
	const restoreFails = `*"repl-ping-replica-period 1") touch $0.failed; exit 1;;`
	for name, cases := range map[string]string{
		"rewrite fails":              `*REWRITE) exit 1;;`,
		"restore fails":              restoreFails,
		"restore and its check fail": restoreFails + `*GET*) [ ! -e $0.failed ] || exit 1;;`,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := sentinelSite(t, redistest.Redis7)
			old := s.servers[0]
			s.before(port(old)+" CONFIG", `case "$*" in `+cases+` esac`)
			out := s.run(sentinel.command, switched)
			require.Contains(t, out, "could not save the configuration of "+old.Addr()+";")
			require.Contains(t, out, old.Addr()+" must have: replicaof 127.0.0.1 "+port(s.awaitNewPrimary()))
			_, config := readConfig(t, s.admins[old])
			require.Empty(t, config)
		})
	}
}

func TestStandaloneSwitchoverSavesNothing(t *testing.T) {
	t.Parallel()
	s := standaloneSite(t, redistest.Redis7)
	configs := func() (all []string) {
		for _, server := range s.servers {
			_, config := readConfig(t, s.admins[server])
			all = append(all, config)
		}
		return all
	}
	before := configs()
	s.protectReplication()
	standalone.requireRefusal(s, "and save them in its configuration file")
	s.do(s.servers[0], "CONFIG", "SET", "masteruser", "replica", "masterauth", "secret")
	standalone.requireSwitch(s)
	require.Equal(t, before, configs())
}
