package transport

import (
	"context"
	"crypto/sha1" // Redis identifies scripts by SHA-1
	"encoding/hex"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"
)

// Script is a Lua script and its SHA-1, both stored as command arguments.
type Script struct {
	name      string
	text, sha any
	preludes  sync.Map // caches WithPrelude
}

// scripts indexes every Script by its text and by its hash.
var scripts sync.Map

// NewScript returns the Script for text. The name is what NameOf reports.
func NewScript(name, text string) *Script {
	sum := sha1.Sum([]byte(text))
	s, _ := scripts.LoadOrStore(text, &Script{name: name, text: text, sha: hex.EncodeToString(sum[:])})
	scripts.Store(s.(*Script).sha, s)
	return s.(*Script)
}

// WithPrelude returns a Script of the same name with text prepended.
func (s *Script) WithPrelude(text string) *Script {
	script, ok := s.preludes.Load(text)
	if !ok {
		script, _ = s.preludes.LoadOrStore(text, NewScript(s.name, text+s.text.(string)))
	}
	return script.(*Script)
}

// NameOf returns the name of the Script that a command runs, or "".
func NameOf(args []any) string {
	if len(args) > 1 {
		if text, ok := args[1].(string); ok {
			if s, ok := scripts.Load(text); ok {
				return s.(*Script).name
			}
		}
	}
	return ""
}

// Command returns the first two arguments of an EVAL or EVALSHA of s.
func (s *Script) Command(byText bool) (name, script any) {
	if byText {
		return "eval", s.text
	}
	return "evalsha", s.sha
}

// scriptCall holds a script command and its arguments in one allocation.
type scriptCall struct {
	Message
	cmd  redis.Cmd
	args [11]any
}

// Run runs s with EVALSHA, falls back to EVAL, and uses a [Resender]. After
// unanswered attempts it starts with EVAL to save a round trip. fill appends the
// key count, keys and arguments; it is called for each send, because hooks may
// change them. Run returns the reply and [Message.Sent], or the error of Process.
func (b *Batcher) Run(
	ctx context.Context, s *Script, unanswered int, limit time.Duration,
	fill func(m *Message, args []any) []any,
) (reply any, sent time.Time, err error) {
	var resender Resender
	for byText := unanswered > 0; ; {
		m := new(scriptCall)
		name, script := s.Command(byText)
		m.cmd = *redis.NewCmd(ctx, fill(&m.Message, append(m.args[:0], name, script))...)
		m.Cmder, m.Route = &m.cmd, CommandRoute(unanswered)
		err = b.Process(ctx, &m.Message, limit)
		if !byText && HasCode(err, "NOSCRIPT") {
			byText = true
			continue
		}
		if resender.Again(b.Client, err, limit) {
			continue
		}
		if err != nil && err != redis.Nil { // redis.Nil is a reply
			return nil, time.Time{}, err // a worker may still be writing to m.cmd
		}
		return m.cmd.Val(), m.Sent(), nil
	}
}

// CommandRoute routes a single command after the given number of consecutive
// unanswered attempts. Every sixth skips the shared probe, which may hang on a dial,
// or behind a proxy on another server's key.
func CommandRoute(unanswered int) Route {
	if unanswered%6 == 0 {
		return Pooled
	}
	return Probed
}

// RenewalRoute routes a renewal after the given number of consecutive
// unanswered attempts: the main pool twice, then the pipeline pool in case the
// main pool is exhausted, then a probe in case all connections are half-open.
func RenewalRoute(unanswered int) Route {
	return []Route{Pooled, Pooled, Piped, Probed}[unanswered%4]
}
