// Package logs reports to the user's logger, whatever the log handler does: it may hang, panic, or use a lock. Call it with no
// mutex locked, and after the turn was passed on; from where others would wait for it, in a goroutine of its own.
package observe

import (
	"fmt"
	"log/slog"
	"os"
	"sync"
	"time"

	"github.com/lock/lock/internal/transport"
)

var handlerPanicked sync.Once // that is said once in a process

// Warn logs. A nil logger is slog.Default(). That a handler has panicked is said on standard error, as there is nobody else to
// tell.
func Warn(logger *slog.Logger, msg string, args ...any) {
	defer func() {
		if r := recover(); r != nil {
			handlerPanicked.Do(func() { fmt.Fprintf(os.Stderr, "lock: a log handler has panicked on %q: %v\n", msg, r) })
		}
	}()
	if logger == nil {
		logger = slog.Default()
	}
	logger.Warn(msg, args...)
}

// Throttle counts what goes wrong again and again, so that it is logged once a minute at most. It is safe for concurrent use, and
// its zero value is ready.
type Throttle struct {
	mu   sync.Mutex // guards the fields below
	n    int        // how often it has gone wrong since it was logged
	last time.Time  // when it was logged; zero: never
}

// Add counts one time.
func (s *Throttle) Add() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.n++
}

// Due tells whether to log now and, if so, how often it has gone wrong since it was logged.
func (s *Throttle) Due() (n int, due bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if now := time.Now(); s.last.IsZero() || now.Sub(s.last) >= time.Minute {
		n, s.n, s.last = s.n, 0, now
	}
	return n, n > 0
}

// PanicLog logs that a hook of the Redis client has panicked in a goroutine of the library's own, where there is no caller to tell.
type PanicLog struct{ seldom Throttle }

// Record logs, if a hook's panic is how a command for name has ended.
func (p *PanicLog) Record(logger *slog.Logger, name string, err error) {
	value, panicked := transport.Panicked(err)
	if !panicked {
		return
	}
	p.seldom.Add()
	if n, due := p.seldom.Due(); due {
		go Warn(logger, "lock: a hook of the Redis client has panicked", "name", name, "panic", value, "panics", n)
	}
}
