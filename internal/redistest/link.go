package redistest

import (
	"bufio"
	"net"
	"slices"
	"strings"
	"sync"
	"time"
)

// link is one connection through a proxy. Each direction has one goroutine that
// reads and one that delivers. Readers never wait for a delivery, so neither
// side can block the other.
type link struct {
	proxy          *Proxy
	client, server net.Conn
	requests       *delayQueue
	replies        *delayQueue
	done           chan struct{} // closed by kill
	killed         sync.Once

	mu         sync.Mutex // guards the fields below
	pending    []*exchange
	subscribed bool
	muted      bool          // nothing more reaches the client
	finished   bool          // no command follows
	blocked    chan struct{} // never closed; nil unless the link is half-open
}

// exchange is a command whose reply is outstanding.
type exchange struct {
	args      []string
	rule      *Rule // nil if none applies
	remaining int   // reply frames still expected
	started   bool
}

func newLink(p *Proxy, client, server net.Conn) *link {
	l := &link{proxy: p, client: client, server: server, done: make(chan struct{})}
	l.requests, l.replies = newDelayQueue(l.gate), newDelayQueue(l.gate)
	return l
}

// gate returns a channel that is closed when frames may pass, or nil if they
// may pass now.
func (l *link) gate() <-chan struct{} {
	l.mu.Lock()
	blocked := l.blocked
	l.mu.Unlock()
	if blocked != nil {
		return blocked
	}
	return l.proxy.gate()
}

// halfOpen blocks all traffic, while both sides still see an open connection.
func (l *link) halfOpen() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.blocked == nil {
		l.blocked = make(chan struct{})
	}
}

// run returns when the connection has ended on both sides.
func (l *link) run() {
	defer l.kill()
	var wg sync.WaitGroup
	wg.Go(l.readRequests)
	wg.Go(l.readReplies)
	wg.Go(func() { l.requests.run(l.done) })
	wg.Go(func() { l.replies.run(l.done) })
	wg.Wait()
}

// kill closes both sides at once, and drops the frames in transit.
func (l *link) kill() {
	l.killed.Do(func() {
		close(l.done)
		_ = l.client.Close()
		_ = l.server.Close()
	})
}

// readRequests queues the client's commands, followed by the close.
func (l *link) readRequests() {
	r := bufio.NewReader(l.client)
	for {
		args, raw, err := readCommand(r)
		if err != nil || !l.request(args, raw) {
			break
		}
	}
	l.requests.send(frame{due: l.arrivalTime(), deliver: l.finish, last: true})
}

// request queues a command, and reports whether to read further ones.
func (l *link) request(args []string, raw []byte) bool {
	if len(args) == 0 {
		return true // an empty line, which a server ignores
	}
	rule := l.proxy.record(args)
	x := &exchange{args: args, rule: rule, remaining: replyFrames(args)}
	f := frame{due: l.arrivalTime(), deliver: func() { l.forward(x, raw) }}
	if rule == nil {
		l.requests.send(f)
		return true
	}
	switch rule.action.kind {
	case requestDelayed:
		f.due = f.due.Add(rule.action.after)
	case requestHeld:
		f.hold = rule.released
	case replyInjected, requestRefused:
		f.deliver = func() { l.intercept(x) }
	}
	l.requests.send(f)
	return rule.action.kind != requestRefused
}

// forward sends a command to the server.
func (l *link) forward(x *exchange, raw []byte) {
	l.mu.Lock()
	l.pending = append(l.pending, x)
	l.subscribed = l.subscribed || isConfirmation(strings.ToLower(x.args[0]))
	l.mu.Unlock()
	_, _ = l.server.Write(raw) // readReplies notices a broken connection
}

// intercept queues a command that the proxy handles itself, behind the
// outstanding ones.
func (l *link) intercept(x *exchange) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.pending = append(l.pending, x)
	l.replyLocallyLocked()
}

// replyLocallyLocked handles the intercepted commands at the head of pending.
func (l *link) replyLocallyLocked() {
	for len(l.pending) > 0 && l.pending[0].intercepted() {
		rule := l.pending[0].rule
		l.pending = l.pending[1:]
		if rule.action.kind == requestRefused {
			l.disconnectLocked()
			continue
		}
		l.sendLocked(frame{due: l.arrivalTime(), deliver: l.write([]byte(rule.action.reply))})
	}
}

func (x *exchange) intercepted() bool {
	return x.rule != nil && (x.rule.action.kind == replyInjected || x.rule.action.kind == requestRefused)
}

// finish signals to the server that no command follows. The server must run
// those that it has received before it sees the client disconnect. A socket can
// be half-closed for that; a pipe stays open until the last reply.
func (l *link) finish() {
	if half, ok := l.server.(interface{ CloseWrite() error }); ok {
		_ = half.CloseWrite()
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.finished = true
	l.closeIfIdleLocked()
}

func (l *link) closeIfIdleLocked() {
	if l.finished && len(l.pending) == 0 {
		_ = l.server.Close()
	}
}

// readReplies queues the server's replies, followed by the close.
func (l *link) readReplies() {
	r := bufio.NewReader(l.server)
	for {
		raw, err := readValue(r, nil)
		if err != nil {
			break
		}
		l.reply(raw)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.muted {
		l.replies.send(frame{deliver: func() {}, last: true})
		return
	}
	l.replies.send(frame{due: l.arrivalTime(), deliver: l.closeClient, last: true})
}

// reply queues a frame for the client, applying the rule of its command.
func (l *link) reply(raw []byte) {
	l.mu.Lock()
	defer l.mu.Unlock()
	f := frame{due: l.arrivalTime(), deliver: l.write(raw)}
	x := l.matchLocked(raw)
	if x != nil && x.rule != nil && x.rule.appliesToReply() && !x.started {
		l.applyRuleLocked(x.rule, &f)
	}
	if x != nil {
		x.started = true
	}
	l.sendLocked(f)
	l.replyLocallyLocked()
	l.closeIfIdleLocked()
}

// applyRuleLocked applies a rule to a reply. To drop the reply, it mutes the
// link.
func (l *link) applyRuleLocked(rule *Rule, f *frame) {
	rule.hit() // before the client can notice anything
	switch rule.action.kind {
	case replyDelayed:
		f.due = f.due.Add(rule.action.after)
	case replyHeld:
		f.hold = rule.released
	case replyReplaced:
		f.deliver = l.write([]byte(rule.action.reply))
	case replySwallowed:
		l.muted = true
	case replyDropped:
		l.disconnectLocked()
	}
}

// matchLocked returns the command that a frame replies to, or nil for a
// message.
func (l *link) matchLocked(raw []byte) *exchange {
	kind := ""
	if raw[0] == '>' || l.subscribed {
		kind = firstString(raw)
	}
	if raw[0] == '>' || isMessage(kind) || isConfirmation(kind) {
		return l.matchConfirmationLocked(kind)
	}
	if len(l.pending) == 0 {
		return nil
	}
	x := l.pending[0]
	l.pending = l.pending[1:]
	return x
}

// matchConfirmationLocked matches a reply to SUBSCRIBE or a similar command,
// which has one frame per channel.
func (l *link) matchConfirmationLocked(kind string) *exchange {
	if len(l.pending) == 0 || !isConfirmation(kind) || !strings.EqualFold(l.pending[0].args[0], kind) {
		return nil
	}
	x := l.pending[0]
	if x.remaining--; x.remaining == 0 {
		l.pending = l.pending[1:]
	}
	return x
}

// disconnectLocked closes the client's side after the replies in transit.
// Commands in transit still reach the server.
func (l *link) disconnectLocked() {
	l.sendLocked(frame{due: l.arrivalTime(), deliver: l.closeClient})
	l.muted = true
}

func (l *link) sendLocked(f frame) {
	if !l.muted {
		l.replies.send(f)
	}
}

func (l *link) write(raw []byte) func() {
	return func() { _, _ = l.client.Write(raw) } // readRequests notices a broken connection
}

func (l *link) closeClient() { _ = l.client.Close() }

// arrivalTime returns when a frame sent now arrives.
func (l *link) arrivalTime() time.Time {
	return time.Now().Add(l.proxy.latency() / 2)
}

// replyFrames returns the number of frames in the reply to a command.
func replyFrames(args []string) int {
	if isConfirmation(strings.ToLower(args[0])) {
		return max(1, len(args)-1)
	}
	return 1
}

func isConfirmation(kind string) bool {
	return slices.Contains([]string{
		"subscribe", "psubscribe", "ssubscribe", "unsubscribe", "punsubscribe", "sunsubscribe",
	}, kind)
}

func isMessage(kind string) bool {
	return slices.Contains([]string{"message", "pmessage", "smessage"}, kind)
}
