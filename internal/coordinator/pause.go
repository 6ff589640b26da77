package coordinator

import (
	"context"
	"errors"
	"time"

	"github.com/lock/lock/internal/restart"
)

// A scheduler must not skip a run in the pause after a restart, so lockcron puts a
// pauseHook in its contexts. A call that meets the pause calls the hook with the time
// that is left. When the hook returns, the call tries again, even if it is a Try call.
// The wait counts towards the minimum hold, as a retry window does.
//
// A Try call also calls the hook, with zero, before any other retry that only its window allows.
//
// The types are unnamed so that modules can share them without an import.
type (
	pauseHookKey = struct{ LockPause struct{} }
	pauseHook    = func(left time.Duration)
)

func pauseHookOf(ctx context.Context) pauseHook {
	hook, _ := ctx.Value(pauseHookKey{}).(pauseHook)
	return hook
}

// hookForPause returns the hook of ctx if a pause has refused the last try, and otherwise nil.
func (a *attemptSeries) hookForPause(ctx context.Context) pauseHook {
	if a.last.grace == nil || !errors.Is(a.last.err, restart.ErrRestarted) {
		return nil
	}
	return pauseHookOf(ctx)
}

// notifyRetry reports a retry that only the window allows to the hook of ctx, if it has one.
func notifyRetry(ctx context.Context) {
	if hook := pauseHookOf(ctx); hook != nil {
		hook(0)
	}
}
