package integration

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
	"github.com/lock/lock/internal/schema"
	"github.com/lock/lock/locktest"
)

// freeAddr returns an address of this machine that nobody listens on.
func freeAddr(t *testing.T) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer l.Close()
	return l.Addr().String()
}

// frontend starts a proxy of Debian's packages in front of a server, and returns its address. config is a format with
// the proxy's address and the server's; args come before the path of the file.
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

// A balancer closes connections that are idle for longer than a renewal takes to come, those of waiters among them.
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

func TestConformanceBehindABalancerThatClosesIdleConnections(t *testing.T) {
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
						require.NoError(t, direct.Set(context.Background(), schema.LockKey("", name), "another", time.Minute).Err())
					},
					SetFence: func(t *testing.T, name string, n lock.Fence) {
						require.NoError(t, direct.Set(context.Background(), schema.FenceKey("", name), int64(n), 0).Err())
					},
				}
			})
		})
	}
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

// twemproxy closes a connection that begins with HELLO, and go-redis begins each with that. What matters is that nobody is
// told that another holds the lock, or that it may have been taken.
func TestBehindTwemproxyGoRedisItselfDoesNotWork(t *testing.T) {
	server := redistest.Start(t, redistest.Redis7)
	_, statsPort, err := net.SplitHostPort(freeAddr(t))
	require.NoError(t, err)
	addr := frontend(t, server, "nutcracker", nutcracker, "-s", statsPort, "-c")
	rdb := redis.NewClient(&redis.Options{Addr: addr, Protocol: 2, DisableIdentity: true, ContextTimeoutEnabled: true})
	defer rdb.Close()
	require.Error(t, rdb.Set(t.Context(), "key", "value", 0).Err(), "if it works, the table in docs/clients.md is to be changed")
	_, err = lock.New(rdb).TryAcquire(t.Context(), "n")
	require.Error(t, err)
	require.NotErrorIs(t, err, lock.ErrHeld)
	require.NotErrorIs(t, err, lock.ErrUnknown)
	require.Zero(t, server.Client(t).Exists(t.Context(), "lock:n").Val())
}
