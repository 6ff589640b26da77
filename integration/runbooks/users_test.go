package runbooks

// This file follows the manual's steps for passwords and users, beside the mistakes that they prevent.

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock/internal/redistest"
)

const redisPage = "../../docs/redis.md"

// enter runs a line as redis-cli would.
func enter(t *testing.T, admin *redis.Client, line string) {
	t.Helper()
	var args []any
	for word := range strings.FieldsSeq(line) {
		args = append(args, word)
	}
	require.NoError(t, admin.Do(t.Context(), args...).Err(), line)
}

// saveUserCommand returns the command in a row of the manual's table.
func saveUserCommand(t *testing.T, row string) string {
	t.Helper()
	return find(t, redisPage, `\n\| `+row+" \\| Run `([^`]+)`")
}

func setPassword(t *testing.T, admin *redis.Client) {
	t.Helper()
	enter(t, admin, find(t, redisPage, "On every server, enter `([^`]+)`"))
}

func withPassword(o *redis.Options) { o.Password = "PASSWORD" }

func requirePassword(t *testing.T, server *redistest.Server) {
	t.Helper()
	require.ErrorContains(t, server.Client(t).Ping(t.Context()).Err(), "NOAUTH")
	require.NoError(t, server.Client(t, withPassword).Ping(t.Context()).Err())
}

// Each server first loses a password that was saved as requirepass, and is then repaired.
func TestPasswordSurvivesRestart(t *testing.T) {
	for _, kind := range redistest.Kinds() {
		for _, row := range []string{"An ACL file", "Sentinels", "A configuration file"} {
			t.Run(string(kind)+"/"+row, func(t *testing.T) {
				t.Parallel()
				var args []string
				if row == "An ACL file" {
					args = []string{"--aclfile", filepath.Join(t.TempDir(), "users.acl")}
					require.NoError(t, os.WriteFile(args[1], nil, 0o600))
				}
				server := redistest.Start(t, kind, args...)
				admin := server.Client(t)
				enter(t, admin, "CONFIG REWRITE") // as Sentinel does at each failover
				saveLine(t, admin, "requirepass", "requirepass PASSWORD")
				server.Restart(t)
				admin = server.Client(t)
				require.NoError(t, admin.Ping(t.Context()).Err(), "if requirepass works, update docs/redis.md")

				setPassword(t, admin)
				if row == "A configuration file" {
					find(t, redisPage, `\n\| `+row+" \\| (Copy the user's line from `redis-cli --raw ACL LIST`)")
					saveLine(t, admin, "user default", admin.ACLList(t.Context()).Val()[0])
				} else {
					enter(t, admin, saveUserCommand(t, row))
				}
				server.Restart(t)
				requirePassword(t, server)
			})
		}
	}
}

// A switchover copies the lines of an included file into each server's main file.
func TestSentinelServersRestartOnlyWithoutIncludedLine(t *testing.T) {
	t.Parallel()
	find(t, replicationPage, "(Move any `user` or `loadmodule` line from arguments and included files)")
	for name, c := range map[string]struct{ line, refusal, list, entry string }{
		"user":   {"user svc on >secret +@all", "Duplicate user", "ACL", "user svc on"},
		"module": {"loadmodule " + imageArguments(t)[1], "Can't load module", "MODULE", "bundled"},
	} {
		t.Run(name, func(t *testing.T) {
			included := filepath.Join(t.TempDir(), "included.conf")
			require.NoError(t, os.WriteFile(included, []byte(c.line+"\n"), 0o600))
			s := startStandalone(t, redistest.Redis7, "--include", included).addSentinels()
			s.run(sentinel.command, switched)
			s.awaitNewPrimary()
			for _, server := range s.servers {
				path, _ := readConfig(t, s.admins[server])
				require.Contains(t, failToStart(t, path, "--include", included), c.refusal)
			}

			require.NoError(t, os.WriteFile(included, nil, 0o600))
			for _, server := range s.servers {
				server.Restart(t)
				require.Contains(t, server.Client(t).Do(t.Context(), c.list, "LIST").String(), c.entry)
			}
		})
	}
}

// failToStart returns the output of a server that must exit at once. It gets no port and a directory of its own.
func failToStart(t *testing.T, args ...string) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	args = append(args, "--port", "0", "--dir", t.TempDir(), "--unixsocket", "socket")
	out, err := exec.CommandContext(ctx, "redis-server", args...).CombinedOutput()
	require.Error(t, err)
	require.NoError(t, ctx.Err(), "the server has started; if that is reliable, update docs/replication.md")
	return string(out)
}

// Without a file, the user's line becomes one argument.
func TestPasswordSurvivesAsArgument(t *testing.T) {
	find(t, redisPage, `\n\| Only arguments \| (Pass that line as one quoted argument, .'--user )`)
	for _, kind := range redistest.Kinds() {
		t.Run(string(kind), func(t *testing.T) {
			t.Parallel()
			admin := redistest.Start(t, kind).Client(t)
			setPassword(t, admin)
			requirePassword(t, redistest.Start(t, kind, "--"+admin.ACLList(t.Context()).Val()[0]))
		})
	}
}

func TestSentinelServersReplicateWithNewPassword(t *testing.T) {
	t.Parallel()
	s := sentinelSite(t, redistest.Redis7)
	for _, server := range s.servers {
		setPassword(t, s.admins[server])
		s.admins[server] = server.Client(t, withPassword)
	}
	masterauth := find(t, redisPage, "run `(CONFIG SET [^`]+)` on every server, including the primary")
	for _, server := range s.servers {
		enter(t, s.admins[server], masterauth)
	}
	for _, each := range s.sentinels {
		enter(t, s.admins[each], find(t, redisPage, "On each Sentinel, run `([^`]+)`"))
	}
	for _, server := range s.servers {
		enter(t, s.admins[server], saveUserCommand(t, "Sentinels"))
	}
	for _, replica := range s.servers[1:] {
		s.requireRestartsAs(replica, port(s.servers[0]))
		requirePassword(t, replica)
	}
	s.awaitReplicas(s.servers[0])
	s.awaitSentinelLinks()

	s.env = append(s.env, "REDISCLI_AUTH=PASSWORD")
	s.run(sentinel.command, switched)
	primary := s.awaitNewPrimary()
	s.requireRestartsAs(s.servers[0], port(primary))
	requirePassword(t, s.servers[0])
	s.awaitReplicas(primary)
}
