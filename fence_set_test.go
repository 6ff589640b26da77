package lock_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"testing"
	"testing/synctest"
	"time"
	"unsafe"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/testenv"
)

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
