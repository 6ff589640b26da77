package redisstore

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock/internal/refusal"
	"github.com/lock/lock/internal/transport"
	"github.com/lock/lock/internal/weakmap"
)

const (
	// checkInterval is how often a client asks for the restart check even if the lock turns out to be held.
	checkInterval = 100 * time.Millisecond

	// youngFor exceeds every uptime at which lua/lib/restart.lua reports that a server has just started.
	youngFor = 151 * time.Second

	// maxRuns bounds history.runs. A run that is dropped is learned again from its next report.
	maxRuns = 64
)

// A history is what a go-redis client has learned from the restart check. It decides when
// the pause of a server begins.
//
// That is normally at the server's start. But in a rollout, the old server goes on granting
// and renewing locks until its address moves to the new one. A client can tell, because the
// new server's first report shows that it was already running when the old one last replied.
// The pause then begins with that report.
//
// Only a reply that has been through the check counts, because any other may come from the
// new server itself, and a quiet service would then pause long after an ordinary restart.
// So renewals do not count, and a held lock is checked once per checkInterval.
type history struct {
	created time.Time // when the client got its first Store
	cluster bool      // its other servers reply during a restart, so it cannot tell a rollout

	nextCheck atomic.Int64 // when takeCheck next succeeds, as a Duration since created

	mu      sync.Mutex // guards checked, and serializes changes of runs
	checked checkedCommand
	runs    atomic.Pointer[[]run]

	noUptime refusal.Cache[string] // the primaries on which the check does not work
	warned   atomic.Bool           // see Store.warned
}

// A checkedCommand has got a reply that has been through the check.
type checkedCommand struct {
	began time.Time

	// The script reports no empty server to a local client that seems younger than it, and a
	// delay makes a client seem younger. So the reply may come from any server that started
	// up to this long after the client.
	exemption time.Duration
}

// A run is the life of a server process.
type run struct {
	id       string
	intact   bool      // it has lost no locks
	replaced bool      // it has replaced a server that was still running
	since    time.Time // when its pause begins
	reported time.Time // when a script last reported it
}

// pauseLeft returns what remains of a pause of that length. It is not positive once that is over.
func (r *run) pauseLeft(pause time.Duration, now time.Time) time.Duration {
	if r.intact {
		return 0
	}
	return pause - now.Sub(r.since)
}

// A history lasts as long as its client, so that a Locker which is made for one call knows
// what earlier ones have learned.
var (
	histories        weakmap.Attached[redis.Client, *history]
	clusterHistories weakmap.Attached[redis.ClusterClient, *history]
)

// historyOf returns the history of rdb, which must be unwrapped. A wrapper that hides its
// client gets one of its own.
func historyOf(rdb redis.UniversalClient) *history {
	create := func() *history {
		h := &history{created: time.Now(), cluster: transport.EmbedsCluster(rdb)}
		h.nextCheck.Store(int64(checkInterval))
		h.runs.Store(new([]run))
		return h
	}
	switch c := rdb.(type) {
	case *redis.Client:
		return histories.Get(c, create)
	case *redis.ClusterClient:
		return clusterHistories.Get(c, create)
	}
	return create()
}

// takeCheck reports whether a command that begins now should have the server checked even
// if the lock is held. It picks one command per checkInterval, however many are in flight.
func (h *history) takeCheck(now time.Time) bool {
	age, next := int64(now.Sub(h.created)), h.nextCheck.Load()
	return age >= next && h.nextCheck.CompareAndSwap(next, age+int64(checkInterval))
}

// recordReply keeps c if it is the latest checked command.
func (h *history) recordReply(c checkedCommand) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if c.began.After(h.checked.began) {
		h.checked = c
	}
}

// A report is the reply of lua/lib/restart.lua on a server that has just started.
type report struct {
	runID   string
	loaded  string
	started time.Time // the latest time at which the server can have started
}

// recordReport returns the run that rep describes.
func (h *history) recordReport(rep report) run {
	h.mu.Lock()
	defer h.mu.Unlock()
	runs := slices.Clone(*h.runs.Load())
	r := run{id: rep.runID, since: rep.started}
	if i := slices.IndexFunc(runs, func(r run) bool { return r.id == rep.runID }); i >= 0 {
		r = runs[i]
		runs = slices.Delete(runs, i, i+1)
	} else if h.wasServedDuring(rep) {
		r.replaced, r.since = true, time.Now()
	}
	// A slow reply overestimates the start, and so does an uptime that stands still.
	if !r.replaced && rep.started.Before(r.since) {
		r.since = rep.started
	}
	r.intact, r.reported = rep.loaded == "all", time.Now()
	runs = append(runs[max(len(runs)+1-maxRuns, 0):], r)
	h.runs.Store(&runs)
	return r
}

// wasServedDuring reports whether rep, the first report of its run, describes an empty
// server that was already running when another one served this client.
func (h *history) wasServedDuring(rep report) bool {
	return rep.loaded == "nothing" && !h.cluster &&
		h.created.Add(h.checked.exemption).Before(rep.started) && h.checked.began.After(rep.started)
}

// appendCleared appends the IDs of the runs whose pause has ended, each after a space. It
// omits those that are too old to be reported.
func (h *history) appendCleared(text []byte, pause time.Duration, now time.Time) []byte {
	for _, r := range *h.runs.Load() {
		if now.Sub(r.reported) < youngFor && r.pauseLeft(pause, now) <= 0 {
			text = append(append(text, ' '), r.id...)
		}
	}
	return text
}
