package redistest

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"net"
	"regexp"
	"sync"
	"testing"
	"time"
)

// ProxyInBubble is [ProxyTo] for use inside a synctest bubble. The real server,
// which runs scripts much faster than [Mini], then replies in no virtual time.
//
// The server keeps its own clock, so a key could expire while a busy machine works
// through one virtual moment. Each argument that equals ttl in milliseconds is
// therefore raised to an hour. A pub/sub message arrives only with the next reply
// on its connection.
//
// Virtual time also makes a Locker seem older than the server, as if that had
// restarted. The age in each restart check is therefore set to zero.
func ProxyInBubble(tb testing.TB, addr string, ttl time.Duration) *Proxy {
	tb.Helper()
	return NewProxy(tb, func(context.Context) (net.Conn, error) {
		conn, err := net.Dial("tcp", addr)
		if err != nil {
			return nil, err
		}
		_ = conn.(*net.TCPConn).SetLinger(0) // or thousands of tests would use up the ports
		c := &bubbleConn{Conn: conn, socket: bufio.NewReader(conn), command: bufio.NewReader(nil)}
		c.ttl, c.hour = millisArgument(ttl), millisArgument(time.Hour)
		c.changed.L = &c.mu
		return c, nil
	})
}

func millisArgument(d time.Duration) []byte {
	text := fmt.Sprint(d.Milliseconds())
	return fmt.Appendf(nil, "$%d\r\n%s\r\n", len(text), text)
}

// restartCheck matches the argument that lua/lib/restart.lua describes. Its group is the age.
var restartCheck = regexp.MustCompile(`\r\n\d+ (\d+) (?:grant|always)[ 0-9a-f]*\r\n`)

// zeroAge overwrites the age in a command's restart check, if any, and keeps its length.
func zeroAge(command []byte) []byte {
	if at := restartCheck.FindSubmatchIndex(command); at != nil {
		copy(command[at[2]:], bytes.Repeat([]byte("0"), at[3]-at[2]))
	}
	return command
}

// bubbleConn reads its socket only while a reply is due, because virtual time
// stands still while a goroutine waits for a socket.
type bubbleConn struct {
	net.Conn
	ttl, hour []byte
	socket    *bufio.Reader
	command   *bufio.Reader // used only by Write
	replies   bytes.Buffer  // used only by Read

	mu      sync.Mutex // guards the fields below
	changed sync.Cond
	unsent  []byte
	due     int // reply frames for unsent
	closed  bool
}

// Write queues exactly one command.
func (c *bubbleConn) Write(raw []byte) (int, error) {
	c.command.Reset(bytes.NewReader(raw))
	args, _, err := readCommand(c.command)
	if err != nil {
		return 0, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.unsent = append(c.unsent, zeroAge(bytes.ReplaceAll(raw, c.ttl, c.hour))...)
	c.due += replyFrames(args)
	c.changed.Signal()
	return len(raw), nil
}

func (c *bubbleConn) Read(b []byte) (int, error) {
	if c.replies.Len() == 0 {
		if err := c.exchange(); err != nil {
			return 0, err
		}
	}
	return c.replies.Read(b)
}

// exchange waits for commands, sends them, and buffers all their replies.
func (c *bubbleConn) exchange() error {
	c.mu.Lock()
	for c.due == 0 && !c.closed {
		c.changed.Wait()
	}
	commands, due := c.unsent, c.due
	c.unsent, c.due = nil, 0
	c.mu.Unlock()
	if _, err := c.Conn.Write(commands); err != nil {
		return err
	}
	for due > 0 {
		raw, err := readValue(c.socket, nil)
		if err != nil {
			return err
		}
		c.replies.Write(raw)
		if raw[0] != '>' || !isMessage(firstString(raw)) {
			due--
		}
	}
	return nil
}

func (c *bubbleConn) Close() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.closed = true
	c.changed.Signal()
	return c.Conn.Close()
}
