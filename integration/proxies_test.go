package integration

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/schema"
	"github.com/lock/lock/internal/testenv"
	"github.com/lock/lock/locktest"
)

// freeAddr returns an unused local address.
func freeAddr(t *testing.T) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer l.Close()
	return l.Addr().String()
}

// frontend starts a proxy from Debian's packages in front of server, and returns its
// address. config is a format string for the proxy's address and the server's. args
// precede the path of the config file.
func frontend(t *testing.T, server *redistest.Server, binary, config string, args ...string) string {
	t.Helper()
	path := redistest.Program(t, binary, binary)
	addr := freeAddr(t)
	file := filepath.Join(t.TempDir(), "config")
	require.NoError(t, os.WriteFile(file, fmt.Appendf(nil, config, addr, server.Addr()), 0o600))
	proxy := exec.Command(path, append(args, file)...)
	require.NoError(t, proxy.Start())
	t.Cleanup(func() {
		_ = proxy.Process.Kill()
		_ = proxy.Wait()
	})
	require.Eventually(t, func() bool {
		conn, err := net.Dial("tcp", addr)
		if err == nil {
			_ = conn.Close()
		}
		return err == nil
	}, 10*time.Second, 10*time.Millisecond)
	return addr
}

// haproxy configures a load balancer that closes idle connections between renewals,
// including those of waiters.
const haproxy = `
defaults
  mode tcp
  timeout connect 1s
  timeout client 150ms
  timeout server 150ms
listen redis
  bind %s
  server redis %s
`

func TestConformanceBehindHAProxy(t *testing.T) {
	server := redistest.Start(t, redistest.Redis7)
	addr := frontend(t, server, "haproxy", haproxy, "-db", "-f")
	direct := server.Client(t)
	for _, inline := range []bool{false, true} {
		t.Run(fmt.Sprintf("ContextTimeoutEnabled=%v", inline), func(t *testing.T) {
			locktest.Run(t, func(*testing.T) locktest.Backend {
				return locktest.Backend{
					New: func(t *testing.T, opts ...lock.Option) *lock.Locker {
						rdb := redis.NewClient(&redis.Options{Addr: addr, ContextTimeoutEnabled: inline})
						t.Cleanup(func() { require.NoError(t, rdb.Close()) })
						return lock.New(rdb, opts...)
					},
					Delete: func(t *testing.T, name string) {
						require.NoError(t, direct.Del(context.Background(), schema.LockKey("", name)).Err())
					},
					Overwrite: func(t *testing.T, name string) {
						key := schema.LockKey("", name)
						require.NoError(t, direct.Set(context.Background(), key, "another", time.Minute).Err())
					},
					SetFence: func(t *testing.T, name string, n lock.Fence) {
						key := schema.FenceKey("", name)
						require.NoError(t, direct.Set(context.Background(), key, int64(n), 0).Err())
					},
				}
			})
		})
	}
}

// A hook collects commands and fails their calls, which withdraws them. Sent later, they
// must take no lock, and the proxy must still serve the rest of the pipeline.
func TestWithdrawnCommandsBehindHAProxy(t *testing.T) {
	server := redistest.Start(t, redistest.Redis7)
	addr := frontend(t, server, "haproxy", strings.ReplaceAll(haproxy, "150ms", "1m"), "-db", "-f")
	proxied := redis.NewClient(&redis.Options{Addr: addr})
	defer proxied.Close()
	rdb, pipe := server.Client(t), proxied.Pipeline()
	rdb.AddHook(testenv.Hook(func(ctx context.Context, cmd redis.Cmder, _ func() error) error {
		_ = pipe.Process(ctx, cmd) // only queues it
		return errors.New("not sent")
	}))
	plainSet := lock.New(rdb, lock.WithGracePeriod(0))
	for _, l := range []*lock.Locker{lock.New(rdb), lock.New(rdb, lock.WithFencing()), plainSet} {
		_, err := l.TryAcquire(t.Context(), "withdrawn")
		require.ErrorContains(t, err, "not sent")
	}
	require.Equal(t, 3, pipe.Len())
	pipe.Set(t.Context(), "last", "value", 0)
	cmds, _ := pipe.Exec(t.Context())
	for _, cmd := range cmds {
		require.Contains(t, []error{nil, redis.Nil}, cmd.Err())
	}
	require.Equal(t, []string{"last"}, proxied.Keys(t.Context(), "*").Val())
}

const nutcracker = `
redis:
  listen: %s
  redis: true
  hash: fnv1a_64
  distribution: ketama
  servers:
   - %s:1
`

// twemproxy closes any connection that begins with HELLO, as all of go-redis's do. The
// error must not claim that the lock is held, or that the acquire is in doubt.
func TestTryAcquireBehindTwemproxy(t *testing.T) {
	server := redistest.Start(t, redistest.Redis7)
	_, statsPort, err := net.SplitHostPort(freeAddr(t))
	require.NoError(t, err)
	addr := frontend(t, server, "nutcracker", nutcracker, "-s", statsPort, "-c")
	rdb := redis.NewClient(&redis.Options{Addr: addr, Protocol: 2, DisableIdentity: true, ContextTimeoutEnabled: true})
	defer rdb.Close()
	require.Error(t, rdb.Set(t.Context(), "key", "value", 0).Err(), "if this works, update docs/clients.md")
	_, err = lock.New(rdb).TryAcquire(t.Context(), "n")
	require.Error(t, err)
	require.NotErrorIs(t, err, lock.ErrHeld)
	require.NotErrorIs(t, err, lock.ErrUnknown)
	require.Zero(t, server.Client(t).Exists(t.Context(), "lock:n").Val())
}
