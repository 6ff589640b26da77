package main

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
	"time"
)

// wire dials connections that count the commands sent on them.
type wire struct{ commands atomic.Int64 }

func (w *wire) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	conn, err := (&net.Dialer{Timeout: 5 * time.Second}).DialContext(ctx, network, addr)
	if err != nil {
		return nil, err
	}
	return &counted{Conn: conn, wire: w}, nil
}

// counted counts commands, which are RESP arrays of strings.
type counted struct {
	net.Conn
	wire *wire

	mu   sync.Mutex // guards all below
	skip int        // remaining bytes of a bulk string, including CRLF
	kind byte       // the type byte of the current line
	n    int        // the number on that line
}

func (c *counted) Write(b []byte) (int, error) {
	c.mu.Lock()
	c.count(b)
	c.mu.Unlock()
	return c.Conn.Write(b)
}

func (c *counted) count(b []byte) {
	for i := 0; i < len(b); {
		if c.skip > 0 {
			n := min(c.skip, len(b)-i)
			c.skip -= n
			i += n
			continue
		}
		switch ch := b[i]; {
		case c.kind == 0:
			c.kind, c.n = ch, 0
		case ch >= '0' && ch <= '9':
			c.n = 10*c.n + int(ch-'0')
		case ch == '\n':
			if c.kind == '*' {
				c.wire.commands.Add(1)
			} else {
				c.skip = c.n + 2
			}
			c.kind = 0
		}
		i++
	}
}
