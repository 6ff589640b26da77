package redistest

import (
	"net"
	"os"
	"sync"
	"time"
)

// flushLimit bounds how long a closed bufferedConn keeps flushing earlier
// writes.
const flushLimit = 250 * time.Millisecond

// bufferedConn is a connection whose Write never blocks. A net.Pipe has no
// buffer, so a client that writes a long pipeline before reading deadlocks with
// a server that replies before reading on. On a socket the kernel's buffers
// prevent that; on a pipe this unbounded buffer does.
//
// As on a socket, data written before Close is still delivered.
type bufferedConn struct {
	net.Conn // read directly; written only by flush

	mu            sync.Mutex // guards the fields below
	unsent        []byte
	err           error // returned by Write, once set
	closed        bool
	writeDeadline time.Time

	wake chan struct{} // signals flush
}

func buffered(conn net.Conn) *bufferedConn {
	c := &bufferedConn{Conn: conn, wake: make(chan struct{}, 1)}
	go c.flush()
	return c
}

func (c *bufferedConn) Write(b []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.err != nil {
		return 0, c.err
	}
	if !c.writeDeadline.IsZero() && !time.Now().Before(c.writeDeadline) {
		return 0, os.ErrDeadlineExceeded
	}
	c.unsent = append(c.unsent, b...)
	c.notify()
	return len(b), nil
}

func (c *bufferedConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if err == nil {
		return n, nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		err = net.ErrClosed
	}
	return n, err
}

// Close fails reads and writes at once, and closes the connection once the
// buffer is flushed.
func (c *bufferedConn) Close() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return net.ErrClosed
	}
	c.closed, c.err = true, net.ErrClosed
	_ = c.Conn.SetReadDeadline(time.Unix(1, 0))
	_ = c.Conn.SetWriteDeadline(time.Now().Add(flushLimit))
	c.notify()
	return nil
}

func (c *bufferedConn) SetDeadline(t time.Time) error {
	if err := c.SetReadDeadline(t); err != nil {
		return err
	}
	return c.SetWriteDeadline(t)
}

func (c *bufferedConn) SetReadDeadline(t time.Time) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return net.ErrClosed
	}
	return c.Conn.SetReadDeadline(t)
}

// SetWriteDeadline applies only to Write, not to the wrapped connection.
func (c *bufferedConn) SetWriteDeadline(t time.Time) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return net.ErrClosed
	}
	c.writeDeadline = t
	return nil
}

func (c *bufferedConn) notify() {
	select {
	case c.wake <- struct{}{}:
	default:
	}
}

// flush drains the buffer until the connection is closed or fails. It then
// closes the wrapped connection.
func (c *bufferedConn) flush() {
	defer c.Conn.Close()
	for range c.wake {
		chunk, last := c.drain()
		if len(chunk) > 0 {
			if _, err := c.Conn.Write(chunk); err != nil {
				c.fail(err)
				return
			}
		}
		if last {
			return
		}
	}
}

// drain empties the buffer, and reports whether the chunk is the last.
func (c *bufferedConn) drain() (chunk []byte, last bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	chunk, c.unsent = c.unsent, nil
	return chunk, c.closed
}

func (c *bufferedConn) fail(err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.err == nil {
		c.err = err
	}
	c.unsent = nil
}
