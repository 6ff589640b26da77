package redistest

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"maps"
	"net"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/v9"
)

// Proxy injects faults between clients and a server. Rules, added with
// [Proxy.On], apply to individual commands. Silence, RefuseAll and Latency
// apply to all traffic, including that in transit.
//
// It counts protocol frames rather than bytes or packets, so a rule means the
// same in a pipeline. Delays use package time, and are therefore virtual inside
// a synctest bubble. A Proxy is safe for concurrent use.
//
// It does not support CLIENT REPLY, MONITOR or the replication commands, which
// break the pattern of one reply per command.
type Proxy struct {
	upstream func(context.Context) (net.Conn, error)
	ctx      context.Context // ends with the proxy
	stop     context.CancelFunc
	running  sync.WaitGroup

	mu        sync.Mutex // guards the fields below; nothing blocks while holding it
	rules     []*Rule
	commands  []Command
	links     map[*link]struct{}
	accepted  int // links so far
	listeners []net.Listener
	silent    chan struct{} // closed by Heal; nil unless silent
	refusing  bool
	roundTrip time.Duration
}

// Command is a command that a proxy has seen.
type Command struct {
	Args []string // as sent, including the name
	At   time.Time
}

// NewProxy returns a proxy that calls upstream once per client connection.
func NewProxy(tb testing.TB, upstream func(ctx context.Context) (net.Conn, error)) *Proxy {
	tb.Helper()
	ctx, stop := context.WithCancel(context.Background())
	p := &Proxy{upstream: upstream, ctx: ctx, stop: stop, links: make(map[*link]struct{})}
	tb.Cleanup(p.Close)
	return p
}

// ProxyTo returns a proxy in front of a server at a TCP address.
func ProxyTo(tb testing.TB, addr string) *Proxy {
	tb.Helper()
	return NewProxy(tb, func(ctx context.Context) (net.Conn, error) {
		var d net.Dialer
		return d.DialContext(ctx, "tcp", addr)
	})
}

// ProxyMini returns a proxy in front of m.
func ProxyMini(tb testing.TB, m *miniredis.Miniredis) *Proxy {
	tb.Helper()
	return NewProxy(tb, func(context.Context) (net.Conn, error) { return dialGuarded(m) })
}

// Client returns a client that connects through the proxy. In a bubble,
// [MiniClient]'s caveat about pools applies.
func (p *Proxy) Client(tb testing.TB, opts ...func(*redis.Options)) *redis.Client {
	tb.Helper()
	return newClient(tb, noAddr, p.Dial, opts)
}

// Dial connects through the proxy, ignoring the address. It is a dialer for
// [redis.Options].
//
// As with TLS, a client cannot check whether the connection was closed before
// reusing it. The next command is written, and its reply is EOF. On a connection
// to [Proxy.Listen], which is plain TCP, the client would silently reconnect.
func (p *Proxy) Dial(ctx context.Context, network, _ string) (net.Conn, error) {
	if err := p.awaitDial(ctx); err != nil {
		return nil, &net.OpError{Op: "dial", Net: network, Err: err}
	}
	server, err := p.upstream(ctx)
	if err != nil {
		return nil, err
	}
	here, there := net.Pipe()
	if !p.connect(here, server) {
		return nil, &net.OpError{Op: "dial", Net: network, Err: syscall.ECONNREFUSED}
	}
	return &pipeEnd{Conn: there}, nil
}

// awaitDial returns nil once connections may be made.
func (p *Proxy) awaitDial(ctx context.Context) error {
	gate := p.gate()
	if ctx.Err() != nil || gate == nil {
		return ctx.Err() // if nil, connect checks for RefuseAll
	}
	select {
	case <-gate:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	case <-p.ctx.Done():
		return syscall.ECONNREFUSED
	}
}

// Listen opens a TCP port for clients that cannot use Dial, such as child
// processes, and returns its address. On that port, RefuseAll closes each
// connection as soon as it is accepted.
func (p *Proxy) Listen(tb testing.TB) string {
	tb.Helper()
	return p.listen(tb, nil)
}

// listen is Listen, with TLS unless config is nil.
func (p *Proxy) listen(tb testing.TB, config *tls.Config) string {
	tb.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		tb.Fatal("redistest:", err)
	}
	if config != nil {
		l = tls.NewListener(l, config)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.listeners = append(p.listeners, l)
	p.running.Go(func() { p.accept(l) })
	return l.Addr().String()
}

func (p *Proxy) accept(l net.Listener) {
	for {
		client, err := l.Accept()
		if err != nil {
			return
		}
		p.running.Go(func() {
			server, err := p.upstream(p.ctx)
			if err != nil {
				_ = client.Close()
				return
			}
			p.connect(client, server)
		})
	}
}

// connect links two connections, or closes them and returns false.
func (p *Proxy) connect(client, server net.Conn) bool {
	l := newLink(p, client, server)
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.refusing || p.ctx.Err() != nil {
		l.kill()
		return false
	}
	p.links[l] = struct{}{}
	p.accepted++
	p.running.Go(func() {
		l.run()
		p.mu.Lock()
		defer p.mu.Unlock()
		delete(p.links, l)
	})
	return true
}

// On applies the action to matching commands. If several rules match, the
// oldest that is not used up applies (see [Rule.Times]).
func (p *Proxy) On(match Match, action Action) *Rule {
	r := newRule(match, action)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.rules = append(p.rules, r)
	return r
}

// Silence blocks traffic in both directions until [Proxy.Heal]. Connections
// stay open and accept writes, and new dials block. As with TCP, data sent
// meanwhile arrives afterwards. To drop it instead, call Cut before Heal.
func (p *Proxy) Silence() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.silent == nil {
		p.silent = make(chan struct{})
	}
}

// RefuseAll cuts all connections and refuses new ones, until [Proxy.Heal].
func (p *Proxy) RefuseAll() {
	p.mu.Lock()
	p.refusing = true
	p.mu.Unlock()
	p.Cut()
}

// Heal ends Silence and RefuseAll. Rules and Latency stay.
func (p *Proxy) Heal() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.refusing = false
	if p.silent != nil {
		close(p.silent)
		p.silent = nil
	}
}

// Cut closes all current connections on both sides. Frames in transit are lost,
// including those that a rule has delayed.
func (p *Proxy) Cut() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for l := range p.links {
		l.kill()
	}
}

// HalfOpen makes all current connections half-open, as when a NAT drops their
// state: they stay open, but carry no traffic. New connections work.
func (p *Proxy) HalfOpen() {
	p.mu.Lock()
	links := slices.Collect(maps.Keys(p.links))
	p.mu.Unlock() // a link locks its own mutex first, then this one
	for _, l := range links {
		l.halfOpen()
	}
}

// Latency adds d to each round trip, half in each direction. Pipelined commands
// share it.
func (p *Proxy) Latency(d time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.roundTrip = d
}

// Connections returns how many connections clients have made so far.
func (p *Proxy) Connections() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.accepted
}

// Commands returns the commands that clients have sent, in order of arrival. It
// includes handshakes, and commands that a rule kept from the server.
func (p *Proxy) Commands() []Command {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Clone(p.commands)
}

// Count returns how many of [Proxy.Commands] match.
func (p *Proxy) Count(match Match) int {
	n := 0
	for _, c := range p.Commands() {
		if match(c.Args) {
			n++
		}
	}
	return n
}

// record logs a command and returns the rule that applies to it, if any.
func (p *Proxy) record(args []string) *Rule {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.commands = append(p.commands, Command{Args: args, At: time.Now()})
	for _, r := range p.rules {
		if !r.consume(args) {
			continue
		}
		if !r.appliesToReply() {
			r.hit()
		}
		if r.action.kind != watched {
			return r
		}
	}
	return nil
}

func (p *Proxy) gate() <-chan struct{} {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.silent
}

func (p *Proxy) latency() time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.roundTrip
}

// Close closes the proxy and its connections, and discards the recorded
// commands. It is also called when the test ends.
func (p *Proxy) Close() {
	p.mu.Lock()
	p.stop()
	p.commands = nil
	for _, l := range p.listeners {
		_ = l.Close()
	}
	p.mu.Unlock()
	p.Cut()
	p.running.Wait()
}

// pipeEnd is the client's end of a pipe. It returns the errors of a socket,
// because clients distinguish between them.
type pipeEnd struct {
	net.Conn
	mu     sync.Mutex // guards closed
	closed bool
}

func (c *pipeEnd) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	return n, c.translate("read", err)
}

func (c *pipeEnd) Write(b []byte) (int, error) {
	n, err := c.Conn.Write(b)
	if err = c.translate("write", err); errors.Is(err, syscall.EPIPE) {
		return len(b), nil // only the next read shows that the peer has closed
	}
	return n, err
}

func (c *pipeEnd) SetDeadline(t time.Time) error      { return c.ifClosed(c.Conn.SetDeadline(t)) }
func (c *pipeEnd) SetReadDeadline(t time.Time) error  { return c.ifClosed(c.Conn.SetReadDeadline(t)) }
func (c *pipeEnd) SetWriteDeadline(t time.Time) error { return c.ifClosed(c.Conn.SetWriteDeadline(t)) }

// ifClosed drops the error of setting a deadline, unless this end is closed.
func (c *pipeEnd) ifClosed(err error) error {
	if err = c.translate("set", err); errors.Is(err, syscall.EPIPE) {
		return nil
	}
	return err
}

func (c *pipeEnd) Close() error {
	c.mu.Lock()
	c.closed = true
	c.mu.Unlock()
	return c.Conn.Close()
}

func (c *pipeEnd) translate(op string, err error) error {
	if err == nil || err == io.EOF {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if errors.Is(err, io.ErrClosedPipe) {
		err = syscall.EPIPE
		if c.closed {
			err = net.ErrClosed
		}
	}
	return &net.OpError{Op: op, Net: "tcp", Err: err}
}
