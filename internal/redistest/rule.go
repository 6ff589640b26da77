package redistest

import (
	"sync"
	"testing"
	"time"
)

// Action is what a [Rule] does to a command. The zero value lets it pass.
type Action struct {
	kind  actionKind
	reply string        // for replyInjected and replyReplaced
	after time.Duration // for the two delays
}

type actionKind int

const (
	watched actionKind = iota
	requestDelayed
	requestHeld
	replyDelayed
	replyHeld
	replyDropped
	replySwallowed
	replyReplaced
	replyInjected
	requestRefused
)

// Watch only counts. Later rules still apply to the commands that it matches.
func Watch() Action { return Action{kind: watched} }

// DropReply lets the server run the command, then closes the connection instead
// of forwarding the reply.
func DropReply() Action { return Action{kind: replyDropped} }

// SwallowReply lets the server run the command, then drops its reply and all
// later ones on that connection. The connection stays open, and commands still
// reach the server.
func SwallowReply() Action { return Action{kind: replySwallowed} }

// ReplaceReply lets the server run the command, then replaces the reply with an
// error, as a proxy does after a timeout: "ERR upstream request timeout".
func ReplaceReply(msg string) Action { return Action{kind: replyReplaced, reply: "-" + msg + "\r\n"} }

// DelayReply lets the server run the command at once, and delays by d the reply
// and whatever follows it on that connection.
func DelayReply(d time.Duration) Action { return Action{kind: replyDelayed, after: d} }

// HoldReply is DelayReply until [Rule.Release].
func HoldReply() Action { return Action{kind: replyHeld} }

// DelayRequest delays by d the command and whatever follows it on that
// connection. Like a packet in the network, it arrives even if the client has
// closed the connection by then.
func DelayRequest(d time.Duration) Action { return Action{kind: requestDelayed, after: d} }

// HoldRequest is DelayRequest until [Rule.Release].
func HoldRequest() Action { return Action{kind: requestHeld} }

// Refuse closes the connection instead of forwarding the command. Earlier
// commands get their replies first.
func Refuse() Action { return Action{kind: requestRefused} }

// ReplyError replies with an error, such as "READONLY You can't write against a
// read only replica.", instead of forwarding the command.
func ReplyError(msg string) Action { return Action{kind: replyInjected, reply: "-" + msg + "\r\n"} }

// Rule applies an action to matching commands: by default, to all of them.
type Rule struct {
	match  Match
	action Action

	mu      sync.Mutex // guards the fields below
	skip    int
	left    int // negative: no limit
	hits    int
	reached map[int]chan struct{} // by number of hits

	released chan struct{}
	release  sync.Once
}

func newRule(match Match, action Action) *Rule {
	return &Rule{
		match: match, action: action, left: -1,
		reached:  make(map[int]chan struct{}),
		released: make(chan struct{}),
	}
}

// Times limits the rule to n commands. Later rules apply to the rest.
func (r *Rule) Times(n int) *Rule {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.left = n
	return r
}

// Skip lets the first n matching commands pass.
func (r *Rule) Skip(n int) *Rule {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.skip = n
	return r
}

// Off disables the rule and releases what it holds.
func (r *Rule) Off() {
	r.Times(0)
	r.Release()
}

// Release delivers everything that the rule holds, now and in the future.
func (r *Rule) Release() {
	r.release.Do(func() { close(r.released) })
}

// Hits returns the number of commands that the rule has applied to. A rule for
// replies counts a command when the server replies, any other rule when the
// proxy receives it.
func (r *Rule) Hits() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.hits
}

// Hit returns a channel that is closed at the n-th hit.
func (r *Rule) Hit(n int) <-chan struct{} {
	r.mu.Lock()
	defer r.mu.Unlock()
	ch, ok := r.reached[n]
	if !ok {
		ch = make(chan struct{})
		r.reached[n] = ch
		if r.hits >= n {
			close(ch)
		}
	}
	return ch
}

// waitLimit bounds waits that should be short. It is virtual in a bubble.
const waitLimit = 30 * time.Second

// Wait blocks until the n-th hit, and fails the test after 30 seconds. To wait
// longer in virtual time, use [Rule.Hit].
func (r *Rule) Wait(tb testing.TB, n int) {
	tb.Helper()
	timer := time.NewTimer(waitLimit)
	defer timer.Stop()
	select {
	case <-r.Hit(n):
	case <-timer.C:
		tb.Fatalf("redistest: a rule waited for %d hits and has %d after %v", n, r.Hits(), waitLimit)
	}
}

// consume reports whether the rule applies to a command, and if so counts it
// against Times.
func (r *Rule) consume(args []string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.left == 0 || !r.match(args) {
		return false
	}
	if r.skip > 0 {
		r.skip--
		return false
	}
	if r.left > 0 {
		r.left--
	}
	return true
}

func (r *Rule) hit() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.hits++
	if ch, ok := r.reached[r.hits]; ok {
		close(ch)
	}
}

// appliesToReply reports whether the rule acts on the server's reply.
func (r *Rule) appliesToReply() bool {
	switch r.action.kind {
	case replyDelayed, replyHeld, replyDropped, replySwallowed, replyReplaced:
		return true
	}
	return false
}
