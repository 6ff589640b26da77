package transport

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock/internal/errwrap"
	"github.com/lock/lock/internal/redistest"
)

type reply string

func (r reply) Error() string { return string(r) }
func (reply) RedisError()     {}

// The table has one row for each kind of error that a client can return.
func TestClassifyClientErrors(t *testing.T) {
	tcp := func(op string, err error) error { return &net.OpError{Op: op, Err: err} }
	for _, c := range []struct {
		err          error
		sent, unsent Class // with and without a possible write
	}{
		{redis.ErrClosed, Permanent, Permanent},
		{redis.ErrPoolTimeout, Retryable, Retryable},
		{redis.ErrPoolExhausted, Retryable, Retryable},
		{tcp("dial", syscall.ECONNREFUSED), Retryable, Retryable},
		{tcp("dial", redis.Nil), Retryable, Retryable},
		{tcp("write", syscall.EPIPE), Retryable, Retryable}, // the write was incomplete
		{tcp("read", io.EOF), Unknown, Retryable},
		{tcp("read", os.ErrDeadlineExceeded), Unknown, Retryable},
		{io.EOF, Unknown, Retryable},
		{syscall.EPIPE, Unknown, Retryable}, // may come from a hook
		{context.DeadlineExceeded, Unknown, Retryable},
		{context.Canceled, Unknown, Retryable},
		{errors.New("circuit breaker is open"), Unknown, Retryable},
		{errors.New("tls: failed to verify certificate"), Unknown, Retryable},
		{errors.New("redis: can't marshal chan int"), Permanent, Permanent},
		{reply("LOADING Redis is loading the dataset in memory"), Retryable, Retryable},
		{reply("NOAUTH Authentication required."), Permanent, Permanent},
		{reply("ERR Connection timed out"), Unknown, Retryable}, // a proxy's
	} {
		for _, err := range []error{c.err, fmt.Errorf("wrapped: %w", c.err)} {
			require.Equal(t, c.sent, classify(err, true, true), "%v, sent", err)
			require.Equal(t, c.unsent, classify(err, false, true), "%v, not sent", err)
		}
	}
	require.Equal(t, Unknown, classify(tcp("write", syscall.EPIPE), true, false),
		"others of its pipeline may have been written")
	require.Equal(t, Done, ClassOf(nil))
	require.Equal(t, Done, ClassOf(ErrNil))
	require.Equal(t, Unknown, ClassOf(redis.Nil))
	require.Equal(t, Unknown, ClassOf(fmt.Errorf("not from here: %w", redis.Nil)))
}

// Replies as servers and proxies write them. Those of Redis 6 are from 6.0.16.
func TestClassifyReplyTrustsOnlyKnownRefusals(t *testing.T) {
	const script = "ERR Error running script (call to f_8b1993b9760a262e2bd7fdb92cea6f04dee03feb): @user_script:1: "
	const behind = " script: 8b1993b9760a262e2bd7fdb92cea6f04dee03feb, on @user_script:1."
	for _, c := range []struct {
		text  string
		class Class
	}{
		{"READONLY You can't write against a read only replica.", Retryable},
		{"LOADING Redis is loading the dataset in memory", Retryable},
		{"LOADING Valkey is loading the dataset in memory", Retryable},
		{"MASTERDOWN Link with MASTER is down and replica-serve-stale-data is set to 'no'.", Retryable},
		{
			"MISCONF Redis is configured to save RDB snapshots, but it is currently not able to persist on disk.",
			Retryable,
		},
		{
			"MISCONF Valkey is configured to save RDB snapshots, but it's currently unable to persist to disk.",
			Retryable,
		},
		{"MISCONF Errors writing to the AOF file: No space left on device", Retryable},
		{"BUSY Redis is busy running a script. You can only call SCRIPT KILL or SHUTDOWN NOSAVE.", Retryable},
		{"BUSY Valkey is busy running a module command.", Retryable},
		{"NOSCRIPT No matching script. Please use EVAL.", Retryable},
		{"NOSCRIPT No matching script.", Retryable}, // Valkey 9
		{"CLUSTERDOWN The cluster is down", Retryable},
		{"CLUSTERDOWN Hash slot not served", Retryable},
		{"CLUSTERDOWN The cluster is down and only accepts read commands", Retryable},
		{"TRYAGAIN Multiple keys request during rehashing of slot", Retryable},
		{"TRYAGAIN Slot is being trimmed", Retryable},
		{"MOVED 3999 127.0.0.1:6381", Retryable},
		{"MOVED 3999 :6381", Retryable}, // the address is the one that was asked
		{"ASK 3999 ::1:6381", Retryable},
		{"ERR max number of clients reached", Retryable},
		{"ERR max number of clients + cluster connections reached", Retryable},
		{"NOAUTH Authentication required.", Permanent},
		{"NOAUTH HELLO must be called with the client already authenticated, otherwise", Permanent},
		{"ERR Protocol error: unauthenticated multibulk length", Permanent},
		{"ERR Protocol error: unauthenticated bulk length", Permanent},
		{"WRONGPASS invalid username-password pair", Permanent},
		{"WRONGPASS invalid username-password pair or user is disabled.", Permanent},
		{"ERR AUTH <password> called without any password configured for the default user. Are you sure?", Permanent},
		{"DENIED Redis is running in protected mode because protected mode is enabled", Permanent},
		{"DENIED Running in protected mode because protected mode is enabled", Permanent},
		{"NOPERM this user has no permissions to run the 'set' command or its subcommand", Permanent},
		{"ERR SELECT is not allowed in cluster mode", Permanent},
		{"ERR unknown command `EVALSHA`, with args beginning with: `8b19`, `1`, `k`, ", Permanent},
		{"ERR wrong number of arguments for 'set' command", Permanent},
		{"CROSSSLOT Keys in request don't hash to the same slot", Permanent},

		// Redis 6, in a script.
		{script + "@user_script: 1: -OOM command not allowed when used memory > 'maxmemory'.", Retryable},
		{"@user_script: 1: -READONLY You can't write against a read only replica.  ", Retryable}, // of pcall
		{script + "WRONGTYPE Operation against a key holding the wrong kind of value", Permanent},
		{script + "ERR value is not an integer or out of range", Permanent},
		{script + "@user_script: 1: The user executing the script can't run this command or subcommand", Permanent},
		{script + "@user_script: 1: Unknown Redis command called from Lua script", Permanent},
		{script + "user_script:1: attempt to compare number with nil", Permanent},
		{script + "Script killed by user with SCRIPT KILL...", Unknown},

		// Redis 7 and later, in a script.
		{"OOM command not allowed when used memory > 'maxmemory'." + behind, Retryable},
		{"ERR The user executing the script can't run this command or subcommand" + behind, Permanent},
		{"ERR user_script:1: attempt to compare number with nil" + behind, Permanent},
		// Valkey 9.1.
		{"ERR OOM command not allowed when used memory > 'maxmemory'. script: on @user_script:1.", Retryable},

		{"ERR Attempted to access a non local key in a cluster node script: on @user_script:1.", Retryable},
		{"ERR Can not execute a command 'get' while the cluster is down", Retryable},
		{"ERR Can not execute a write command 'del' while the cluster is down and readonly", Retryable},
		{"REDIRECT 127.0.0.1:6381", Retryable},

		// A script on a cluster node.
		{script + "@user_script: 1: Lua script attempted to access a non local key in a cluster node", Retryable},
		{"@user_script: 1: Lua script attempted to execute a command while the cluster is down", Retryable},
		{"ERR Script attempted to access a non local key in a cluster node" + behind, Retryable},
		{"ERR Script attempted to execute a command while the cluster is down" + behind, Retryable},
		{"ERR Script attempted to execute a write command while the cluster is down and readonly", Retryable},
		{"ERR Script attempted to access a slot not served" + behind, Retryable},
		{"ERR Script attempted to access a slot being trimmed" + behind, Retryable},
		{"ERR Can not execute the command on a stale replica" + behind, Retryable},

		// A proxy that has not forwarded the script.
		{"ERR bad lua script for redis cluster, all the keys that the script uses should be passed using", Permanent},
		{"ERR eval/evalsha command keys must be in same slot", Permanent},
		{"ERR eval/evalsha command keys must in same slot", Permanent},
		{"ERR command eval not support for normal user", Permanent},

		// Proxies, although the server may have run the command.
		{"ERR Connection timed out", Unknown},
		{"ERR Connection reset by peer", Unknown},
		{"ERR internal error", Unknown},
		{"ERR unknown error", Unknown},
		{"ERR bad gateway", Unknown},
		{"ERR upstream request timeout", Unknown},
		{"ERR handshake with upstream timed out", Unknown},
		{"ERR unsupported response from backend", Unknown},
		{"ERR auth backend timed out", Unknown},
		{"ERR value is not available yet", Unknown},
		{"ERR upstream returned NOSCRIPT", Unknown},
		{"ERR server closed: NOAUTH", Unknown},
		{"ERR Proxy: WRONGTYPE", Unknown},
		{"ERR Proxy: WRONGTYPE Operation against a key holding the wrong kind of value", Unknown},
		{"ERR -READONLY, says a proxy", Unknown},
		{"ERR Error running script on the backend: READONLY", Unknown},
		{"BUSY proxy overloaded", Unknown},
		{"LOADING backend", Unknown},
		{"MOVED to another backend", Unknown},
		{"READONLY", Unknown},
		{"upstream failure", Unknown},
		{"ERR", Unknown},
		{"", Unknown},
	} {
		class, _ := classifyReply(c.text)
		require.Equal(t, c.class, class, c.text)
	}
}

// Error texts differ between versions, and inside scripts, so each command is
// sent both directly and from a script.
func TestClassifyRealServerReplies(t *testing.T) {
	for _, kind := range append(redistest.Kinds(), redistest.Redis72) {
		t.Run(string(kind), func(t *testing.T) {
			t.Parallel()
			rdb := redistest.Start(t, kind).Client(t, func(o *redis.Options) { o.MaxRetries = -1 })
			do := func(command string, before ...any) error {
				for arg := range strings.FieldsSeq(command) {
					before = append(before, arg)
				}
				return rdb.Do(t.Context(), before...).Err()
			}
			for _, c := range []struct {
				state, command string
				class          Class
				end            string // undoes the state
			}{
				{"LPUSH list 1", "GET list", Permanent, "DEL list"},
				{"SET n text", "INCRBY n 1", Permanent, "DEL n"},
				{"SET n 9223372036854775807", "INCRBY n 1", Permanent, "DEL n"},
				{"PING", "NOSUCHCOMMAND k", Permanent, "PING"},
				{"PING", "NOSUCHCOMMAND", Permanent, "PING"},
				{"PING", "SET k v PX 0", Permanent, "PING"},
				{"PING", "SELECT 99", Permanent, "PING"},
				{"ACL SETUSER default -set", "SET k v", Permanent, "ACL SETUSER default +set"},
				{"ACL SETUSER default resetkeys", "SET k v", Permanent, "ACL SETUSER default allkeys"},
				{"CONFIG SET maxmemory 1", "SET k v", Retryable, "CONFIG SET maxmemory 0"},
				{"CONFIG SET min-replicas-to-write 1", "SET k v", Retryable, "CONFIG SET min-replicas-to-write 0"},
				{"REPLICAOF 127.0.0.1 1", "SET k v", Retryable, "CONFIG SET replica-serve-stale-data no"},
				{"REPLICAOF 127.0.0.1 1", "GET k", Retryable, "REPLICAOF NO ONE"},
			} {
				if kind == redistest.Redis6 && strings.Contains(c.state, "min-replicas") {
					continue // Redis 6.2.6 does not apply it to scripts
				}
				require.NoError(t, do(c.state), c.state)
				for _, err := range []error{
					do(c.command), do(c.command, "EVAL", "return redis.call(unpack(ARGV))", 0),
				} {
					require.Error(t, err, c.command)
					require.Equal(t, c.class, classify(err, true, true), "%s, %s: %v", c.state, c.command, err)
				}
				require.NoError(t, do(c.end), c.end)
			}
			notFromScript := rdb.Eval(t.Context(), "return redis.call('MULTI')", nil).Err()
			require.Equal(t, Permanent, classify(notFromScript, true, true), notFromScript)
			require.Equal(t, Retryable, classify(rdb.EvalSha(t.Context(), "none", nil).Err(), true, true))
		})
	}
}

// A node that has lost a slot refuses commands, or with reads allowed, only the
// writes of a script.
func TestClassifyRepliesOfClusterThatIsDown(t *testing.T) {
	for _, kind := range []redistest.Kind{redistest.Redis7, redistest.Redis72, redistest.Redis88, redistest.Valkey9} {
		t.Run(string(kind), func(t *testing.T) {
			t.Parallel()
			ctx := t.Context()
			rdb := redistest.StartCluster(t, kind, 1).Servers[0].Client(t, func(o *redis.Options) { o.MaxRetries = -1 })
			require.NoError(t, rdb.ClusterDelSlots(ctx, int(rdb.ClusterKeySlot(ctx, "unserved").Val())).Err())
			require.Eventually(t, func() bool { return rdb.Del(ctx, "k").Err() != nil }, time.Minute, time.Millisecond)
			for _, allowReads := range []string{"no", "yes"} {
				require.NoError(t, rdb.ConfigSet(ctx, "cluster-allow-reads-when-down", allowReads).Err())
				for _, key := range []string{"k", "unserved"} {
					for _, err := range []error{
						rdb.Del(ctx, key).Err(),
						rdb.Eval(ctx, "return redis.call('DEL', KEYS[1])", []string{key}).Err(),
						rdb.Eval(ctx, "return redis.pcall('DEL', KEYS[1])", []string{key}).Err(),
					} {
						require.Error(t, err)
						require.Equal(t, Retryable, classify(err, true, true), "%s, %s: %v", allowReads, key, err)
					}
				}
			}
		})
	}
}

func TestHasCodeMatchesOnlyRefusals(t *testing.T) {
	failed := func(err error) error {
		b := new(Client).newBudget(t.Context(), nil, 0)
		return b.commandError(t.Context(), new(Message), result{err: err}, true)
	}
	const wrongType = "WRONGTYPE Operation against a key holding the wrong kind of value"
	require.True(t, HasCode(failed(reply("NOSCRIPT No matching script.")), "NOSCRIPT"))
	require.True(t, HasCode(failed(reply(wrongType)), "WRONGTYPE"))
	inScript := reply("ERR Error running script (call to f_8b19): @user_script:1: " + wrongType)
	require.True(t, HasCode(failed(inScript), "WRONGTYPE"))
	require.False(t, HasCode(failed(reply("ERR Proxy: "+wrongType)), "WRONGTYPE"))
	require.False(t, HasCode(failed(reply("NOSCRIPT, says a proxy")), "NOSCRIPT"))
	require.False(t, HasCode(nil, "ERR"))
	require.False(t, HasCode(failed(io.EOF), "EOF"), "not a reply")
	require.False(t, HasCode(reply("NOSCRIPT No matching script."), "NOSCRIPT"), "not from here")
}

// A context's cause implies nothing about the server, even if a hook returns
// it.
func TestClassifyIgnoresContextCause(t *testing.T) {
	ours := errwrap.Sentinel("ours")
	for _, cause := range []error{
		redis.Nil, redis.ErrClosed, redis.ErrPoolTimeout, ours,
		reply("WRONGTYPE Operation against a key holding the wrong kind of value"),
		reply("NOSCRIPT No matching script."),
		&net.OpError{Op: "dial", Err: io.EOF},
	} {
		ctx, cancel := context.WithCancelCause(t.Context())
		cancel(cause)
		e, m := new(Client).newBudget(ctx, &pool{primary: new(primary)}, 0), new(Message)
		m.Marker("k")
		err := e.commandError(ctx, m, result{err: cause}, true)
		require.Equal(t, Retryable, ClassOf(err), "%v", cause)
		m = new(Message)
		m.Marker("k")
		_, werr := m.marker.MarshalBinary()
		require.NoError(t, werr)
		for _, returned := range []error{cause, fmt.Errorf("hook: %w", cause), context.Canceled} {
			err = e.commandError(ctx, m, result{err: returned}, true)
			require.Equal(t, Unknown, ClassOf(err), "%v", cause)
			require.ErrorIs(t, err, context.Canceled)
			require.False(t, HasCode(err, "WRONGTYPE") || HasCode(err, "NOSCRIPT"))
			require.NotErrorIs(t, err, ours)
		}
	}
}
