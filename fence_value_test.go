package lock_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
	"unsafe"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/schema"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/locktest"
)

func TestFenceGetRefusesOlderHolders(t *testing.T) {
	onServers(t, func(t *testing.T, rdb redis.UniversalClient) {
		ctx := t.Context()
		for _, key := range []string{"read-value", "{tag}:read", "un}read", "re{ad", "{}read", "8"} {
			require.True(t, lock.Fence(9).Get(ctx, rdb, key).Err() == redis.Nil, "callers compare with ==")
			require.Zero(t, rdb.Exists(ctx, key).Val())
			require.ErrorIs(t, lock.Fence(8).Set(ctx, rdb, key, 8), lock.ErrStale, "a missing key is protected too")
			require.NoError(t, lock.Fence(9).Set(ctx, rdb, key, 9))
			for range 2 {
				require.Equal(t, 9, testenv.Must(lock.Fence(10).Get(ctx, rdb, key).Int()))
			}

			value, err := lock.Fence(9).Get(ctx, rdb, key).Result()
			require.Equal(t, &lock.Error{Op: "read", Name: key, Err: lock.ErrStale}, err)
			require.Empty(t, value)
			require.ErrorIs(t, lock.Fence(9).Set(ctx, rdb, key, "late"), lock.ErrStale)
			require.NoError(t, lock.Fence(9007199254740993).Get(ctx, rdb, key).Err())
			require.ErrorIs(t, lock.Fence(9007199254740992).Get(ctx, rdb, key).Err(), lock.ErrStale)
			require.ErrorIs(t, lock.Fence(0).Get(ctx, rdb, key).Err(), lock.ErrNoFence)
			require.ErrorIs(t, lock.Fence(-1).Get(ctx, rdb, key).Err(), lock.ErrNoFence)
			require.NoError(t, rdb.Del(ctx, key, schema.FenceMarkKey(key)).Err())
		}
	})
}

func TestFenceGetReturnsValueUnchanged(t *testing.T) {
	onServers(t, func(t *testing.T, rdb redis.UniversalClient) {
		ctx, key := t.Context(), "unchanged"
		defer rdb.Del(ctx, key, schema.FenceMarkKey(key))
		// "0" and "1" must not be taken for the script's other replies.
		for _, value := range []string{"", "0", "1", "\x00\xff\r\n", strings.Repeat("v", 1<<20), "9007199254740993"} {
			require.NoError(t, rdb.Set(ctx, key, value, time.Hour).Err())
			require.Equal(t, value, string(testenv.Must(lock.Fence(1).Get(ctx, rdb, key).Bytes())))
			require.Positive(t, rdb.TTL(ctx, key).Val())
		}
		var n int64
		require.NoError(t, lock.Fence(1).Get(ctx, rdb, key).Scan(&n))
		require.EqualValues(t, 9007199254740993, n)
	})
}

func TestFenceGetChangesNothingOnKeyOfAnotherType(t *testing.T) {
	onServers(t, func(t *testing.T, rdb redis.UniversalClient) {
		ctx, key := t.Context(), "a-hash"
		defer rdb.Del(ctx, key)
		require.NoError(t, rdb.HSet(ctx, key, "field", "v").Err())
		err := lock.Fence(1).Get(ctx, rdb, key).Err()
		require.ErrorContains(t, err, `lock: read "a-hash": `)
		require.ErrorContains(t, err, "WRONGTYPE Operation against a key holding the wrong kind of value")
		require.NotErrorIs(t, err, lock.ErrUnknown)
		require.Zero(t, rdb.Exists(ctx, schema.FenceMarkKey(key)).Val())
		require.Equal(t, "v", rdb.HGet(ctx, key, "field").Val())
	})
}

// A read that cannot record its fence protects nothing, so it must not return the value.
func TestFenceGetFailsOnFullServer(t *testing.T) {
	for _, kind := range redistest.Kinds() {
		t.Run(string(kind), func(t *testing.T) {
			t.Parallel()
			ctx, rdb := t.Context(), redistest.Start(t, kind).Client(t)
			require.NoError(t, lock.Fence(1).Set(ctx, rdb, "k", "v"))
			require.NoError(t, rdb.ConfigSet(ctx, "maxmemory", "1").Err())
			for _, key := range []string{"k", "missing"} {
				value, err := lock.Fence(2).Get(ctx, rdb, key).Result()
				require.ErrorContains(t, err, testenv.OutOfMemory)
				require.NotErrorIs(t, err, lock.ErrUnknown)
				require.Empty(t, value)
			}
			require.NoError(t, rdb.ConfigSet(ctx, "maxmemory", "0").Err())
			require.Equal(t, "v", lock.Fence(1).Get(ctx, rdb, "k").Val(), "the refused fence was not recorded")
		})
	}
}

func TestFenceGetRetriesAfterUnknownOutcome(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		require.NoError(t, lock.Fence(1).Set(t.Context(), w.Client, "k", "v"))
		w.Proxy.On(testenv.Runs("get"), redistest.DropReply()).Times(1)
		require.ErrorIs(t, lock.Fence(2).Get(t.Context(), w.Client, "k").Err(), lock.ErrUnknown)
		require.Equal(t, "v", lock.Fence(2).Get(t.Context(), w.Client, "k").Val())
	})
}

// A caller that took any of these for a missing key would overwrite the value.
func TestFenceGetReportsNoFailureAsMissingKey(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		require.NoError(t, lock.Fence(1).Set(t.Context(), w.Client, "k", "v"))
		requireFailure := func(ctx context.Context, rdb *redis.Client) {
			t.Helper()
			err := lock.Fence(1).Get(ctx, rdb, "k").Err()
			require.ErrorAs(t, err, new(*lock.Error))
			require.NotErrorIs(t, err, redis.Nil)
		}
		for _, hook := range []testenv.Hook{
			func(context.Context, redis.Cmder, func() error) error { return nil },
			func(context.Context, redis.Cmder, func() error) error { return redis.Nil },
		} {
			rdb := w.Proxy.Client(t)
			rdb.AddHook(hook)
			requireFailure(t.Context(), rdb)
		}
		ctx, cancel := context.WithCancelCause(t.Context())
		cancel(redis.Nil) // as an errgroup does if another read finds no key
		requireFailure(ctx, w.Client)
		require.ErrorIs(t, lock.Fence(1).Get(ctx, w.Client, "k").Err(), context.Canceled)
	})
}

func TestFenceGetAndSetLoseNoUpdate(t *testing.T) {
	plainGet := func(_ lock.Fence, ctx context.Context, rdb redis.UniversalClient, key string) *redis.StringCmd {
		return rdb.Get(ctx, key)
	}
	var lostByPlainGet int64
	for seed := range testenv.Scale[uint64](10, 3) {
		stored, acknowledged := addWithPauses(t, seed, lock.Fence.Get)
		require.Positive(t, acknowledged, "seed %d", seed)
		require.Equal(t, acknowledged, stored, "seed %d", seed)

		stored, acknowledged = addWithPauses(t, seed, plainGet)
		lostByPlainGet += acknowledged - stored
	}
	t.Logf("a plain GET lost %d updates", lostByPlainGet)
	require.Positive(t, lostByPlainGet, "the pauses must be able to lose an update")
}

// addWithPauses lets four processes add to a balance. Some holders pause before their read
// or their write until about the end of their lease, and then continue as if they had the lock.
func addWithPauses(
	t *testing.T, seed uint64,
	read func(lock.Fence, context.Context, redis.UniversalClient, string) *redis.StringCmd,
) (stored, acknowledged int64) {
	const ttl, step = time.Second, 100 * time.Millisecond
	synctest.Test(t, func(t *testing.T) {
		ctx, store, rdb := t.Context(), locktest.New(t), redistest.MiniClient(t, redistest.Mini(t))
		add := func(fence lock.Fence, pause func()) error {
			pause()
			balance, err := read(fence, ctx, rdb, "balance").Int64()
			if err != nil && err != redis.Nil {
				return err
			}
			pause()
			return fence.Set(ctx, rdb, "balance", balance+1)
		}
		var added atomic.Int64
		var processes sync.WaitGroup
		for process := range uint64(4) {
			random := rand.New(rand.NewPCG(seed, process))
			pause := func() {
				if random.IntN(6) == 0 {
					time.Sleep(ttl)
				}
				time.Sleep(time.Duration(random.Int64N(int64(step))))
			}
			// Like a paused process, this one does not renew its lease.
			l := lock.NewWithStore(store, lock.WithFencing(), lock.WithTTL(ttl), lock.WithMaxHold(ttl))
			processes.Go(func() {
				for range 15 {
					lk := testenv.Must(l.Acquire(ctx, "balance"))
					if err := add(lk.Fence(), pause); err == nil {
						added.Add(1)
					} else {
						assert.ErrorIs(t, err, lock.ErrStale)
					}
					if err := lk.Release(ctx); !errors.Is(err, lock.ErrLost) {
						assert.NoError(t, err)
					}
				}
			})
		}
		processes.Wait()
		stored, acknowledged = testenv.Must(rdb.Get(ctx, "balance").Int64()), added.Load()
	})
	return stored, acknowledged
}

// A record marshals to its own buffer.
type record struct {
	data []byte
	err  error
}

func (r *record) MarshalBinary() ([]byte, error) { return r.data, r.err }

// A reusable is a value for Fence.Set, and a function that overwrites its memory.
type reusable struct {
	value     any
	overwrite func()
}

func pointerTo[T any](v T) reusable { return reusable{&v, func() { v = *new(T) }} }

// reusables returns a value of each type that go-redis accepts and that refers to memory.
func reusables() []reusable {
	data, ip, r := []byte("data"), net.IPv4(192, 0, 2, 1), &record{data: []byte("record")}
	text, pointed := []byte("text"), []byte("text")
	return []reusable{
		{unsafe.String(&text[0], len(text)), func() { clear(text) }},
		{new(unsafe.String(&pointed[0], len(pointed))), func() { clear(pointed) }},
		{data, func() { clear(data) }}, {ip, func() { clear(ip) }}, {r, func() { clear(r.data) }},
		pointerTo("text"), pointerTo(true), pointerTo(time.Unix(1, 2)), pointerTo(time.Hour),
		pointerTo(1), pointerTo[int8](1), pointerTo[int16](1), pointerTo[int32](1), pointerTo[int64](1),
		pointerTo[uint](1), pointerTo[uint8](1), pointerTo[uint16](1), pointerTo[uint32](1), pointerTo[uint64](1),
		pointerTo[uintptr](1), pointerTo[float32](0.1), pointerTo(0.1),
	}
}

func TestFenceSetStoresWhatClientStores(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		values := []any{
			nil, "text", 7, 0.5, false, time.Unix(1, 2), time.Hour,
			[]byte(nil), (*string)(nil), (*int)(nil), (*time.Time)(nil), &record{},
		}
		for _, r := range reusables() {
			values = append(values, r.value)
		}
		for _, value := range values {
			require.NoError(t, w.Client.Set(t.Context(), "plain", value, 0).Err())
			require.NoError(t, lock.Fence(1).Set(t.Context(), w.Client, "fenced", value))
			require.Equal(t, testenv.Must(w.Mini.Get("plain")), testenv.Must(w.Mini.Get("fenced")), "%T", value)
		}
	})
}

// A hook holds the command up after its write has begun, and until the caller has left.
func TestFenceSetDoesNotReadValueAfterReturning(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		require.NoError(t, lock.Fence(1).Set(t.Context(), w.Client, "fenced", "loads the script"))
		for _, r := range reusables() {
			require.NoError(t, w.Client.Set(t.Context(), "plain", r.value, 0).Err())
			w.Mini.Del("fenced")
			rdb, resume := w.Proxy.Client(t), make(chan struct{})
			rdb.AddHook(testenv.Hook(func(_ context.Context, cmd redis.Cmder, send func() error) error {
				if cmd.Name() != "evalsha" {
					return send()
				}
				args := cmd.Args()
				testenv.Must(args[len(args)-2].(interface{ MarshalBinary() ([]byte, error) }).MarshalBinary())
				<-resume
				return w.Client.Do(t.Context(), args...).Err()
			}))
			require.ErrorIs(t, lock.Fence(1).Set(t.Context(), rdb, "fenced", r.value), lock.ErrUnknown)
			r.overwrite()
			close(resume)
			synctest.Wait()
			require.Equal(t, testenv.Must(w.Mini.Get("plain")), testenv.Must(w.Mini.Get("fenced")), "%T", r.value)
		}
	})
}

// The value is larger than the socket's buffers, so its write blocks while the server is paused.
func TestFenceSetStoresWholeValueAfterStall(t *testing.T) {
	server := redistest.Start(t, redistest.Redis7)
	rdb := server.Client(t)
	require.NoError(t, lock.Fence(1).Set(t.Context(), rdb, "other", "loads the script"))
	const size = 32 << 20
	slice, text := bytes.Repeat([]byte("a"), size), bytes.Repeat([]byte("a"), size)
	for key, r := range map[string]reusable{
		"slice": {slice, func() { clear(slice) }}, "string": {unsafe.String(&text[0], size), func() { clear(text) }},
	} {
		server.Pause()
		err := lock.Fence(1).Set(t.Context(), rdb, key, r.value)
		r.overwrite()
		server.Resume()
		require.ErrorIs(t, err, lock.ErrUnknown)
		exists := func() bool { return rdb.Exists(t.Context(), key).Val() == 1 }
		require.Eventually(t, exists, time.Minute, time.Millisecond)
		require.Equal(t, size, bytes.Count(testenv.Must(rdb.Get(t.Context(), key).Bytes()), []byte("a")), key)
	}
}

func TestFenceSetSendsNothingIfMarshalingFails(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		invalid := errors.New("invalid record")
		err := lock.Fence(1).Set(t.Context(), w.Client, "k", &record{err: invalid})
		require.ErrorIs(t, err, invalid)
		require.NotErrorIs(t, err, lock.ErrUnknown)
		require.Zero(t, w.Proxy.Connections())
	})
}

// A marshaler's error about another lock says nothing about this write.
func TestFenceSetHidesSentinelsOfMarshaler(t *testing.T) {
	rdb := redistest.MiniClient(t, redistest.Mini(t))
	for _, sentinel := range []error{lock.ErrStale, lock.ErrLost, lock.ErrHeld, lock.ErrUnknown, lock.ErrNoFence} {
		err := lock.Fence(1).Set(t.Context(), rdb, "k", &record{err: fmt.Errorf("nested: %w", sentinel)})
		require.ErrorContains(t, err, sentinel.Error())
		require.NotErrorIs(t, err, sentinel)
	}
}
