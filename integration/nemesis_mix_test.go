package integration

// This file checks that a nemesis exercises every kind of grant that it was configured for.

import (
	"maps"
	"slices"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/lock/lock/integration/history"
)

// grantKind is a way to hold a name.
type grantKind struct{ readWrite, shared, claim bool }

func (w *world) kindOf(acquired history.Event) grantKind {
	readWrite := slices.Contains(w.config.ReadWrite, acquired.Name) ||
		slices.Contains(w.config.KeptReadWrite, acquired.Name) || acquired.Name == w.config.HurriedReadWrite
	return grantKind{readWrite: readWrite, shared: acquired.Shared, claim: acquired.Claim}
}

// grantKinds returns the kinds of grant that the workers ask for.
func (w *world) grantKinds() []grantKind {
	kinds := []grantKind{{}}
	if len(w.config.ReadWrite) > 0 {
		kinds = append(kinds, grantKind{readWrite: true}, grantKind{readWrite: true, shared: true})
	}
	if w.config.Claims {
		for _, kind := range kinds {
			kind.claim = true
			kinds = append(kinds, kind)
		}
	}
	return kinds
}

func (w *world) grantsByKind() map[grantKind]int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return maps.Clone(w.byKind)
}

// awaitEveryKind waits for more grants of each kind, since a total would hide a kind that
// is stuck.
func (w *world) awaitEveryKind() {
	const more, timeout = 20, time.Minute
	before := w.grantsByKind()
	var stuck []grantKind
	pollUntil(timeout, func() bool {
		now := w.grantsByKind()
		stuck = slices.DeleteFunc(w.grantKinds(), func(k grantKind) bool { return now[k] > before[k]+more })
		return len(stuck) == 0
	})
	assert.Empty(w.t, stuck, "no progress after the last fault")
	w.t.Logf("grants by kind: %+v", w.grantsByKind())
}

// assertMix checks that the history has claims, readers and strict holders of each kind
// exactly if they were configured.
func (w *world) assertMix(r *history.Report) {
	for _, kind := range w.grantKinds() {
		strict := w.countByWorker(func(e history.Event) bool {
			return e.Kind == history.Acquired && w.isStrict(e.Worker) && w.kindOf(e) == kind
		})
		assert.Equal(w.t, w.strict != nil, len(strict) > 0, "strict holders of %+v", kind)
	}
	claims, readers := w.config.Claims, len(w.config.ReadWrite) > 0
	assert.Equal(w.t, claims, r.Claims > r.OwnTokens, "claims with random tokens")
	assert.Equal(w.t, claims, r.OwnTokens > 0, "claims with the caller's token")
	assert.Equal(w.t, claims, r.Extensions > 0, "extensions of claims")
	assert.Equal(w.t, readers, r.Shared > 0, "shared grants")
	assert.Equal(w.t, readers, r.Together > 0, "overlapping readers")
}

// assertShortCalls checks that, with each kind of short limit, some calls were granted
// and some expired.
func (w *world) assertShortCalls(events []history.Event) {
	for _, limit := range history.Limits {
		calls := history.ShortCalls(events, limit)
		w.t.Logf("short waits limited by %s: %d granted, %d expired", limit, calls.Granted, calls.Expired)
		assert.Positive(w.t, calls.Granted, "granted calls limited by %s", limit)
		assert.Positive(w.t, calls.Expired, "expired calls limited by %s", limit)
	}
}
