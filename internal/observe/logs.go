package observe

import (
	"fmt"
	"log/slog"
	"os"
	"sync"
	"time"

	"github.com/lock/lock/internal/errwrap"
)

// NoGrants begins the warnings about a grace period and missing replicas.
const NoGrants = "lock: no lock is granted"

// StillTrying is the warning of a call whose attempts keep failing.
const StillTrying = "lock: cannot acquire, still trying"

var handlerPanicked sync.Once // limits the report to one per process

// Warn logs a warning to logger, or to slog.Default() if logger is nil. A panic
// in the log handler is reported on standard error.
//
// The handler may block or acquire a lock. So call Warn with no mutex held, and
// only after the next local waiter has been allowed to proceed. If other
// goroutines wait for the caller, call it in a new goroutine.
func Warn(logger *slog.Logger, msg string, args ...any) {
	defer func() {
		if r := recover(); r != nil {
			handlerPanicked.Do(func() {
				fmt.Fprintf(os.Stderr, "lock: log handler panicked on %q: %v\n", msg, r)
			})
		}
	}()
	if logger == nil {
		logger = slog.Default()
	}
	logger.Warn(msg, args...)
}

// Throttle counts a recurring failure so that it is logged at most once a
// minute. The zero value is ready for concurrent use.
type Throttle struct {
	mu   sync.Mutex // guards the fields below
	n    int        // failures since the last log entry
	last time.Time  // time of the last log entry, or zero
}

// Add counts one failure.
func (t *Throttle) Add() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.n++
}

// Due reports whether to log now. If so, it returns and resets the count.
func (t *Throttle) Due() (n int, due bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if now := time.Now(); t.last.IsZero() || now.Sub(t.last) >= time.Minute {
		n, t.n, t.last = t.n, 0, now
	}
	return n, n > 0
}

// warn counts a failure, and logs it if that is due. The count follows args.
func (t *Throttle) warn(logger *slog.Logger, msg string, args ...any) {
	t.Add()
	if n, due := t.Due(); due {
		go Warn(logger, msg, append(args, n)...)
	}
}

// PanicLog logs panics of Redis client hooks in background goroutines, which
// have no caller to propagate them to. The zero value is ready to use.
type PanicLog struct{ throttle Throttle }

// Record logs err if it is a hook's panic in a command for the named lock.
func (p *PanicLog) Record(logger *slog.Logger, name string, err error) {
	if value, panicked := errwrap.Panicked(err); panicked {
		p.throttle.warn(logger, "lock: Redis client hook panicked", "name", name, "panic", value, "panics")
	}
}
