package transport_test

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/fstest"
	"testing/synctest"
	"uuid"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/script"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/internal/transport"
)

const setSource = "return redis.call('SET', KEYS[1], ARGV[1], 'PX', ARGV[2])"

// setNX returns the command that takes a free lock.
func setNX(key string) *transport.Message {
	m := new(transport.Message)
	m.Cmder = redis.NewStatusCmd(context.Background(), "set", key, m.Marker("token"), "px", int64(60_000), "nx")
	return m
}

func setByScript(command, script string) func(key string) *transport.Message {
	return func(key string) *transport.Message {
		m := new(transport.Message)
		m.Cmder = redis.NewCmd(context.Background(), command, script, 2, key, key+"2", m.Marker("token"), 60_000, "")
		return m
	}
}

// writes has each form of command that can share a pipeline.
var writes = map[string]func(key string) *transport.Message{
	"SET":     setNX,
	"EVAL":    setByScript("eval", setSource),
	"EVALSHA": setByScript("evalsha", redis.NewScript(setSource).Hash()),
}

// watchedCmd calls onRead whenever its arguments are read.
type watchedCmd struct {
	redis.Cmder
	onRead func()
}

func (c watchedCmd) Args() []any {
	c.onRead()
	return c.Cmder.Args()
}

// rereading is a hook that trusts one result of Args to describe the next.
func rereading(_ context.Context, cmd redis.Cmder, send func() error) error {
	for i, arg := range cmd.Args() {
		if again := cmd.Args()[i]; fmt.Sprintf("%T", again) != fmt.Sprintf("%T", arg) {
			return fmt.Errorf("argument %d changed from %T to %T", i, arg, again)
		}
	}
	return send()
}

func TestMessageWithdrawnAtEveryRead(t *testing.T) {
	clients := map[string]func(*testing.T) redis.UniversalClient{
		"miniredis": func(t *testing.T) redis.UniversalClient { return redistest.MiniClient(t, redistest.Mini(t)) },
		"cluster": func(t *testing.T) redis.UniversalClient {
			return redistest.StartCluster(t, redistest.Redis7, 3).Client(t)
		},
	}
	for _, kind := range redistest.Kinds() {
		clients[string(kind)] = func(t *testing.T) redis.UniversalClient { return redistest.Shared(t, kind).Client(t) }
	}
	for name, connect := range clients {
		t.Run(name, func(t *testing.T) {
			rdb := connect(t)
			require.NoError(t, rdb.ScriptLoad(t.Context(), setSource).Err())
			for _, hooked := range []bool{false, true} {
				if hooked {
					rdb.AddHook(testenv.Hook(rereading))
				}
				for form, write := range writes {
					t.Run(fmt.Sprintf("%s,hook=%v", form, hooked), func(t *testing.T) {
						withdrawAtEveryRead(t, rdb, write, 1)
						withdrawAtEveryRead(t, rdb, write, 3)
					})
				}
			}
			if cluster, ok := rdb.(*redis.ClusterClient); ok {
				requireNoRedirects(t, cluster)
			}
		})
	}
}

// withdrawAtEveryRead sends n commands together, and withdraws the middle one at its
// first read. It repeats that for each later read, until it is too late to withdraw.
func withdrawAtEveryRead(t *testing.T, rdb redis.UniversalClient, write func(string) *transport.Message, n int) {
	client := transport.New(rdb)
	for at := 1; ; at++ {
		tag, ms := "{"+uuid.New().String()+"}", make([]*transport.Message, n)
		for i := range ms {
			ms[i] = write(fmt.Sprint(tag, i))
		}
		if n > 1 {
			ms[0].Route = transport.Piped
		}
		m, reads, withdrawn := ms[n/2], 0, false
		m.Cmder = watchedCmd{m.Cmder, func() {
			if reads++; reads == at {
				withdrawn = m.Withdraw()
			}
		}}
		for i, err := range client.Pipeline(t.Context(), ms) {
			runs := ms[i] != m || !withdrawn
			if runs {
				require.NoError(t, err, "read %d", at)
			} else {
				require.Contains(t, []error{nil, redis.Nil}, m.Err(), "read %d", at)
				require.Equal(t, transport.Retryable, transport.ClassOf(err), "read %d", at)
				require.NotContains(t, fmt.Sprint(err), "panicked", "read %d", at)
			}
			require.Equal(t, runs, rdb.Get(t.Context(), fmt.Sprint(tag, i)).Err() == nil, "read %d", at)
		}
		if !withdrawn {
			require.Greater(t, at, 1)
			return
		}
	}
}

func requireNoRedirects(t *testing.T, cluster *redis.ClusterClient) {
	require.NoError(t, cluster.ForEachMaster(t.Context(), func(ctx context.Context, node *redis.Client) error {
		stats, err := node.Info(ctx, "errorstats").Result()
		if strings.Contains(stats, "MOVED") {
			return fmt.Errorf("a command reached the wrong node: %s", stats)
		}
		return err
	}))
}

// onWrite is an argument that runs while go-redis writes its command.
type onWrite func()

func (f onWrite) MarshalBinary() ([]byte, error) {
	f()
	return nil, nil
}

// A caller gives up after go-redis has begun to write its command, but before the marker.
func TestBatchSurvivesWithdrawalDuringWrite(t *testing.T) {
	incr := script.Load("incr", fstest.MapFS{"lua/incr.lua": {Data: []byte("return redis.call('INCR', KEYS[1])")}})
	for leaving := range 3 {
		withBatchEnv(t, func(t *testing.T, c *batchEnv) {
			require.NoError(t, c.rdb.Do(t.Context(), append(incr.AppendCommand(nil, true), 1, "load")...).Err())
			start, withdrawn := c.QueueAll(), false
			var all sync.WaitGroup
			for i := range 3 {
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				all.Go(func() {
					_, _, err := c.Run(ctx, incr, 0, 0, func(m *transport.Message, args []any) []any {
						return append(args, 1, fmt.Sprint(i), onWrite(func() {
							if i == leaving {
								cancel()
								withdrawn = m.Withdraw()
							}
						}), m.Marker("token"))
					})
					assert.True(t, err == nil || i == leaving, "caller %d: %v", i, err)
				})
				synctest.Wait()
			}
			start()
			all.Wait()
			require.Equal(t, leaving == 0, withdrawn, "only the first can still be withdrawn")
			for i := range 3 {
				if i == leaving && withdrawn {
					require.False(t, c.mini.Exists(fmt.Sprint(i)))
				} else {
					c.mini.CheckGet(t, fmt.Sprint(i), "1")
				}
			}
		})
	}
}

func TestResenderRepeatsUnsentCommandOnceAfterWithdrawal(t *testing.T) {
	withBatchEnv(t, func(t *testing.T, c *batchEnv) {
		failing := message(t.Context(), "del", "k")
		require.True(t, failing.Withdraw())
		errs := c.Pipeline(t.Context(), []*transport.Message{setNX("sent"), failing, setNX("unsent")})
		var r transport.Resender
		require.False(t, r.Again(t.Context(), c.Client, errs[0], 0))
		require.True(t, r.Again(t.Context(), c.Client, errs[2], 0))
		require.False(t, r.Again(t.Context(), c.Client, errs[2], 0))
	})
}

func TestWithdrawnMessageLeavesHolderAlone(t *testing.T) {
	mini := redistest.Mini(t)
	rdb := redistest.MiniClient(t, mini)
	require.NoError(t, mini.Set("k", "holder"))
	for form, write := range writes {
		m := write("k")
		require.True(t, m.Withdraw())
		require.Equal(t, redis.Nil, rdb.Process(t.Context(), m), form)
	}
	unknown := message(t.Context(), "del", "k")
	require.True(t, unknown.Withdraw())
	require.ErrorContains(t, rdb.Process(t.Context(), unknown), "withdrawn")
	mini.CheckGet(t, "k", "holder")
}

func TestMessageStringShowsWhatWasSent(t *testing.T) {
	rdb := redistest.MiniClient(t, redistest.Mini(t))
	for form, want := range map[string]string{
		"SET":     "set k withdrawn pxat 1 nx: OK",
		"EVAL":    "eval return 2 k k2 withdrawn 60000 : redis: nil",
		"EVALSHA": "eval return 2 k k2 withdrawn 60000 : redis: nil",
	} {
		m := writes[form]("k")
		require.Contains(t, m.String(), " token ")
		require.True(t, m.Withdraw(), "String must not count as the write")
		_ = rdb.Process(t.Context(), m)
		require.Equal(t, want, m.String())
	}
	m := setNX("k")
	require.NoError(t, rdb.Process(t.Context(), m))
	require.Equal(t, "set k token px 60000 nx: OK", m.String())
}

// The caller of Fence.Set has returned, and may be changing its value.
func TestWithdrawnMessageDropsCallersValues(t *testing.T) {
	m := new(transport.Message)
	m.Cmder = redis.NewCmd(t.Context(), "eval", setSource, 1, "k", m.Marker("1"), []byte("buffer"), new("text"))
	require.True(t, m.Withdraw())
	require.Equal(t, []any{[]byte{}, ""}, m.Args()[5:])
}
