package guides

import (
	"io"
	"net"
	"regexp"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// A sqlProxy passes TCP connections on to a database's socket, and holds back one statement. As on a
// slow network or disk, that statement takes effect once it is released, even if its client has left.
type sqlProxy struct {
	listener net.Listener
	holding  atomic.Bool // a statement has matched
	released chan struct{}
	release  func()
	links    sync.WaitGroup
}

// startSQLProxy starts a proxy that holds the first packet that matches statement, ignoring case.
func startSQLProxy(t *testing.T, socket, statement string) *sqlProxy {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	p := &sqlProxy{listener: listener, released: make(chan struct{})}
	p.release = sync.OnceFunc(func() { close(p.released) })
	t.Cleanup(p.drain)
	match := regexp.MustCompile("(?i)" + statement)
	p.links.Go(func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			server, err := net.DialUnix("unix", nil, &net.UnixAddr{Name: socket})
			if !assert.NoError(t, err) {
				_ = client.Close()
				return
			}
			p.links.Go(func() { p.forward(client, server, match) })
			p.links.Go(func() {
				defer server.Close()
				defer client.Close()
				_, _ = io.Copy(client, server)
				_, _ = io.Copy(io.Discard, server) // the client has left, but the server may have more to do
			})
		}
	})
	return p
}

// forward relies on each statement arriving in one piece, as a short write does on a loopback connection.
func (p *sqlProxy) forward(client net.Conn, server *net.UnixConn, match *regexp.Regexp) {
	defer server.CloseWrite()
	packet := make([]byte, 4096)
	for {
		n, err := client.Read(packet)
		if err != nil {
			return
		}
		if match.Match(packet[:n]) && p.holding.CompareAndSwap(false, true) {
			<-p.released
		}
		if _, err := server.Write(packet[:n]); err != nil {
			return
		}
	}
}

// drain waits until the database has run all that it was sent. The clients must have exited.
func (p *sqlProxy) drain() {
	p.release()
	_ = p.listener.Close()
	p.links.Wait()
}
