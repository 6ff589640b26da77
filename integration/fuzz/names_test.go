// Package fuzz_test feeds the library arbitrary names, prefixes, options and server
// replies.
package fuzz_test

import (
	"context"
	"fmt"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/logging"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/schema"
)

func TestMain(m *testing.M) {
	redis.SetLogger(&logging.VoidLogger{}) // go-redis logs every malformed reply
	os.Exit(redistest.Main(m))
}

// tryNew returns a Locker, or the message that New panicked with.
func tryNew(rdb redis.UniversalClient, opts ...lock.Option) (l *lock.Locker, refused string) {
	defer func() {
		if r := recover(); r != nil {
			refused = fmt.Sprint(r)
		}
	}()
	return lock.New(rdb, opts...), ""
}

// fencing returns the options for one of the three fencing modes.
func fencing(kind byte) []lock.Option {
	return [][]lock.Option{nil, {lock.WithFencing()}, {lock.WithClockFencing()}}[kind%3]
}

// wait calls Locker.Wait, which must return soon when no lock is held.
func wait(t *testing.T, l *lock.Locker) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(t.Context()), time.Minute)
	defer cancel()
	require.NoError(t, l.Wait(ctx))
}

func FuzzNameAndPrefix(f *testing.F) {
	for _, name := range []string{
		"", "a", "payment", "\x00", "\xff\xfe", "{", "}", "{}", "{a}b", "}{", "{}{a}",
		"a b\r\n", "*1\r\n$4\r\nQUIT\r\n", "ü",
		strings.Repeat("x", 300),
	} {
		for i, prefix := range []string{"", "app:", "{t}", "{", "{}", "}", "a{b}c", "\r\n", "\x00"} {
			f.Add(prefix, name, byte(i))
		}
	}
	f.Fuzz(func(t *testing.T, prefix, name string, fences byte) {
		m := redistest.Mini(t)
		opts := append(fencing(fences), lock.WithPrefix(prefix))
		l, refused := tryNew(redistest.MiniClient(t, m, contextTimeout), opts...)
		if schema.CheckPrefix(prefix) != nil {
			require.Contains(t, refused, "lock: WithPrefix: ")
			return
		}
		require.Empty(t, refused)
		lk, err := l.TryAcquire(t.Context(), name)
		if name == "" {
			require.ErrorContains(t, err, "empty name")
			require.Empty(t, m.Keys())
			return
		}
		require.NoError(t, err)
		require.Equal(t, name, lk.Name())
		require.Equal(t, fences%3 != 0, lk.Fence() > 0)
		require.Contains(t, m.Keys(), prefix+"lock:"+name)
		_, err = l.TryAcquire(t.Context(), name)
		require.ErrorIs(t, err, lock.ErrHeld)
		require.NotEmpty(t, err.Error())
		require.NoError(t, lk.Release(t.Context()))
		wait(t, l)
		if fences%3 == 0 {
			require.Empty(t, m.Keys())
		} else {
			require.Equal(t, []string{schema.FenceKey(prefix, name)}, m.Keys())
		}
	})
}

func FuzzOptions(f *testing.F) {
	const ms, s, year = int64(time.Millisecond), int64(time.Second), int64(365 * 24 * time.Hour)
	f.Add(10*s, int64(0), int64(0), int64(0), 16, byte(0))
	for _, d := range []int64{
		-1 << 63, -1, 0, 1, ms, 10*ms - 1, 10 * ms, 10*ms + 1, s, 10 * year, 10*year + 1, 1<<63 - 1,
	} {
		f.Add(d, int64(0), int64(0), int64(0), 16, byte(0))
		f.Add(s, d, int64(0), int64(0), 0, byte(1))
		f.Add(s, int64(0), d, int64(0), 1024, byte(2))
		f.Add(s, int64(0), int64(0), d, -1, byte(0))
		f.Add(s, d, d, d, 1025, byte(0))
		f.Add(d, d, d, d, 1, byte(1))
	}
	f.Fuzz(func(t *testing.T, ttl, maxWait, maxHold, minHold int64, handoffs int, fences byte) {
		synctest.Test(t, func(t *testing.T) { // virtual time makes a 10 ms TTL reliable
			m := redistest.Mini(t)
			l, refused := tryNew(redistest.MiniClient(t, m, contextTimeout), append(fencing(fences),
				lock.WithTTL(time.Duration(ttl)), lock.WithMaxWait(time.Duration(maxWait)),
				lock.WithMaxHold(time.Duration(maxHold)),
				lock.WithMinHold(time.Duration(minHold)), lock.WithMaxHandoffs(handoffs))...)
			if l == nil {
				require.True(t, strings.HasPrefix(refused, "lock: "), refused)
				return
			}
			lk, err := l.TryAcquire(t.Context(), "name")
			require.NoError(t, err)
			require.True(t, lk.Valid())
			left := time.Until(lk.Deadline())
			require.Positive(t, left)
			require.LessOrEqual(t, left, time.Duration(ttl))
			require.NoError(t, lk.Release(t.Context()))
			require.False(t, lk.Valid())
			wait(t, l)
			require.Equal(t, minHold > 0, m.Exists("lock:name"))
		})
	})
}

// contextTimeout makes a client honor context deadlines.
func contextTimeout(o *redis.Options) { o.ContextTimeoutEnabled = true }
