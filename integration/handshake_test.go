package integration

import (
	"context"
	"net"
	"sync"
	"testing"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/internal/redistest"
)

// A Sentinel client closes its connections to the old primary. For one that is
// still in its handshake it returns redis.ErrClosed, although the client is open.
func TestAcquireWhenFailoverInterruptsHandshake(t *testing.T) {
	s := redistest.StartSentinel(t)
	old := s.Primary(t)
	closed, onClose := context.WithCancel(t.Context())
	defer onClose()
	inHandshake := make(chan struct{})
	enterHandshake := sync.OnceFunc(func() { close(inHandshake) })
	rdb := s.Client(t, func(o *redis.FailoverOptions) {
		o.Protocol, o.DisableIdentity = 2, true // HELLO is the whole handshake
		o.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
			conn, err := new(net.Dialer).DialContext(ctx, network, addr)
			if err == nil && addr == old.Addr() {
				conn = &hookedConn{conn, func() { enterHandshake(); <-closed.Done() }, onClose}
			}
			return conn, err
		}
	})
	result := make(chan error, 1)
	go func() {
		result <- lock.New(rdb).Do(t.Context(), "n", func(context.Context) error { return nil })
	}()
	<-inHandshake
	s.Failover(t)
	require.NoError(t, <-result)
}

type hookedConn struct {
	net.Conn
	afterRead, afterClose func()
}

func (c *hookedConn) Read(p []byte) (int, error) {
	defer c.afterRead()
	return c.Conn.Read(p)
}

func (c *hookedConn) Close() error {
	defer c.afterClose()
	return c.Conn.Close()
}
