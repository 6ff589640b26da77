package lockcron

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"time"

	"github.com/lock/lock"
)

// pauseMargin is how long a run still retries once the pause should have ended. It is
// short, because a retry after another process's minimum hold would repeat the run.
const pauseMargin = time.Second

// pauseLeft returns what remains of the pause after a restart if that caused err, and
// otherwise zero. On Redlock, the first test alone would also match the pause of one node.
func pauseLeft(err error) time.Duration {
	var restart interface{ Restarted() }
	var pause *lock.GracePeriodError
	if errors.As(err, &restart) && errors.As(err, &pause) {
		return pause.Remaining
	}
	return 0
}

// outlasting returns a variant of l whose Try calls retry until a pause has ended. Unlike
// a sleep, a retry window counts towards the minimum hold, which could otherwise block
// the next run. All processes then try at the moment when the pause ends.
func outlasting(l *lock.Locker, pause time.Duration) *lock.Locker {
	logger := slog.New(withoutWindowAdvice{slog.Default().Handler()})
	return l.With(lock.WithRetryWindow(pause+pauseMargin), lock.WithLogger(logger))
}

// withoutWindowAdvice drops the warning that the retry window is longer than the minimum
// hold. The user has not set that window, and the pause takes up nearly all of it.
type withoutWindowAdvice struct{ slog.Handler }

// Handle implements slog.Handler.
func (h withoutWindowAdvice) Handle(ctx context.Context, r slog.Record) error {
	if strings.Contains(r.Message, "WithRetryWindow") {
		return nil
	}
	return h.Handler.Handle(ctx, r)
}
