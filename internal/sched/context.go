package sched

import (
	"context"
	"time"
)

// Timeout is the default time limit of one command. It also bounds how late a
// command that runs in its caller's goroutine notices cancellation, which cannot
// interrupt a read.
const Timeout = time.Second

// Expired reports whether ctx has ended or passed its deadline. It reads the
// clock because a socket deadline can fire just before the context's timer.
func Expired(ctx context.Context) bool {
	d, ok := ctx.Deadline()
	return ctx.Err() != nil || (ok && !time.Now().Before(d))
}

// Sleep waits for d or until ctx ends, and reports whether ctx is still active.
func Sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}
