package redlock

import (
	"errors"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock/driver"
	"github.com/lock/lock/internal/observe"
	"github.com/lock/lock/internal/transport"
)

// A quorum hides the failure of one node from its callers, so that failure is logged.
// Nothing in this file affects a vote.

const (
	maxRefusals = 3                // warn after this many refusals since a node's last grant
	maxOutage   = 30 * time.Second // or after it has been unreachable this long, which outlasts most restarts

	// The time between two failures counts as an outage only up to maxGap. The node may have
	// recovered while the Locker was idle, but a rarely used Locker must still find a dead node.
	maxGap = 5 * time.Second
)

// health tracks whether a node keeps failing.
type health struct {
	refusals    atomic.Int64              // since the last grant
	outage      atomic.Int64              // in nanoseconds, since the last reply
	lastFailure atomic.Pointer[time.Time] // nil if there has been a reply since
	warnings    observe.Throttle
}

// record notes the outcome of a command, and reports whether it shows that the node keeps failing.
func (h *health) record(err error) (failing bool) {
	switch {
	case err == nil, errors.Is(err, driver.ErrHeld), errors.Is(err, driver.ErrLost),
		errors.Is(err, driver.ErrGracePeriod), transport.HasCode(err, "WRONGTYPE"): // none is the node's fault
		h.endOutage()
		return false
	case isRefusal(err):
		h.endOutage()
		return h.refusals.Add(1) >= maxRefusals || redis.IsAuthError(err)
	default:
		return h.extendOutage() >= maxOutage
	}
}

func (h *health) endOutage() {
	h.lastFailure.Store(nil)
	h.outage.Store(0)
}

// extendOutage records a failure, and returns how long the outage has lasted.
func (h *health) extendOutage() time.Duration {
	now := time.Now()
	last := h.lastFailure.Swap(&now)
	if last == nil {
		return 0
	}
	return time.Duration(h.outage.Add(int64(min(now.Sub(*last), maxGap))))
}

// isRefusal reports whether err is an error reply. LOADING and BUSY
// count as an outage instead, because they normally end soon.
func isRefusal(err error) bool {
	return errors.As(err, new(redis.Error)) && !errors.Is(err, driver.ErrUnknown) &&
		!redis.IsLoadingError(err) && !redis.HasErrorPrefix(err, "BUSY")
}

// SetLogger sets the logger for warnings about failing nodes.
func (q *quorum) SetLogger(logger *slog.Logger) { q.logger = logger }

// monitor records the outcome of a command on node i, and logs a warning if the node keeps failing.
func (q *quorum) monitor(i int, err error) {
	h := &q.nodes[i].health
	if !h.record(err) {
		return
	}
	h.warnings.Add()
	if _, due := h.warnings.Due(); due {
		go observe.Warn(q.logger, "lock: a Redlock node keeps failing",
			"node", i, "address", observe.Redact(q.ids.names[i]), "error", observe.Redact(err.Error()))
	}
}

// monitorAcquire is monitor for a command that sets the key. Only a grant clears the
// refusals, because a node that is out of memory still renews and releases.
func (q *quorum) monitorAcquire(i int, err error) {
	if err == nil {
		q.nodes[i].health.refusals.Store(0)
	}
	q.monitor(i, err)
}
