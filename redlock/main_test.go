package redlock_test

import (
	"context"
	"flag"
	"runtime"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/testenv"
)

func TestMain(m *testing.M) {
	// With more parallel tests, nodes become too slow to form a quorum.
	_ = flag.Set("test.parallel", strconv.Itoa(4*runtime.NumCPU()))
	testenv.Main(m)
}

const ttl = testenv.TTL

// skipIfShort skips a test that takes about a second or more.
func skipIfShort(t *testing.T) {
	t.Helper()
	if testing.Short() {
		t.Skip("too slow for -short")
	}
}

// scaled returns full, or short under -short.
func scaled[T any](full, short T) T {
	if testing.Short() {
		return short
	}
	return full
}

// settle waits for the background work of l.
func settle(t *testing.T, l *lock.Locker) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	require.NoError(t, l.Wait(ctx))
}

// timeout returns a context that ends after d.
func timeout(t *testing.T, d time.Duration) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), d)
	t.Cleanup(cancel)
	return ctx
}

func succeed(context.Context) error { return nil }

func acquireRequest(token string) driver.AcquireRequest {
	return driver.AcquireRequest{Key: driver.Key{Lock: "lock:n"}, Token: token, TTL: 10 * time.Second}
}

func renewRequest(token string) driver.RenewRequest {
	return driver.RenewRequest{Key: driver.Key{Lock: "lock:n"}, Token: token, TTL: 10 * time.Second}
}

func releaseRequest(token string) driver.ReleaseRequest {
	return driver.ReleaseRequest{Key: driver.Key{Lock: "lock:n"}, Token: token, TTL: 10 * time.Second}
}
