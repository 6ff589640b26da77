package runbooks

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/rwlock"
	"github.com/lock/lock/semaphore"
)

// These are from the code below.
const (
	shortPeriod = 3 * time.Second
	longPeriod  = 30 * time.Second
	permits     = 4
)

// strictLockers runs the code of docs/replication.md, with a cluster's prefix.
// TestShopFollowsManual compares the two.
func strictLockers(rdb redis.UniversalClient) (requests, jobs, uploads, read, write *lock.Locker) {
	strict := []lock.Option{
		lock.WithPrefix("{app}:"),
		lock.WithMajority(3),
		lock.WithTTL(3 * time.Second),
		lock.WithGracePeriod(3 * time.Second),
		lock.WithMaxWait(20 * time.Second),
	}
	requests = lock.New(rdb, strict...)
	jobs = requests.With(lock.WithTTL(30*time.Second), lock.WithGracePeriod(30*time.Second), lock.WithMaxWait(time.Minute))
	uploads = semaphore.New(rdb, 4, strict...)
	read, write = rwlock.New(rdb, strict...)
	return requests, jobs, uploads, read, write
}

const (
	requestInterval = processes * 50 * time.Millisecond // 20 requests a second of each kind
	requestHold     = 20 * time.Millisecond
)

// shop is a service of several processes that get steady requests on each kind of
// lock, and that all try to run one long job.
type shop struct {
	*site
	streams []*stream
	calls   sync.WaitGroup
	runs    atomic.Int64 // of the job
	job     atomic.Pointer[lock.Lock]
	closing context.Context // ends the job, and the arrival of requests

	mu       sync.Mutex     // guards the fields below, and those of the streams
	occupied map[string]int // the weight of the requests that are running, by name
	requests int
	failures []error
}

// stream is one process's requests of one kind. They may run together as long as
// their weights add up to no more than room.
type stream struct {
	locker       *lock.Locker
	name         string
	weight, room int

	served time.Time     // when a request last ran
	pause  time.Duration // the longest time between two of those
}

// openShop deploys a shop on an empty site, and returns once its job is running.
// The function that it returns requires that the job ends well, and ran once.
func (s *site) openShop() (sh *shop, closeShop func()) {
	const readers = 1 << 20
	closing, stop := context.WithCancel(s.t.Context())
	sh = &shop{site: s, closing: closing, occupied: map[string]int{}}
	s.t.Cleanup(sh.calls.Wait)
	quiet, results := lock.WithLogger(slog.New(slog.DiscardHandler)), make(chan error, processes)
	for range processes {
		requests, jobs, uploads, read, write := strictLockers(s.connect(nil))
		for _, st := range []*stream{
			{locker: requests, name: "checkout", weight: 1, room: 1},
			{locker: uploads, name: "uploads", weight: 1, room: permits},
			{locker: read, name: "catalog", weight: 1, room: readers},
			{locker: write, name: "catalog", weight: readers, room: readers},
		} {
			st.locker, st.served = st.locker.With(quiet), time.Now()
			sh.streams = append(sh.streams, st)
			sh.calls.Go(func() { sh.receive(st) })
		}
		sh.calls.Go(func() { results <- sh.runJob(jobs.With(quiet)) })
	}
	require.Eventually(s.t, func() bool { return sh.job.Load() != nil }, 2*longPeriod, interval, "the job")
	return sh, func() {
		s.t.Helper()
		sh.requireJobRenewed()
		stop()
		for range processes {
			require.NoError(s.t, <-results)
		}
		require.EqualValues(s.t, 1, sh.runs.Load(), "runs of the job")
		sh.calls.Wait()
		require.NoError(s.t, errors.Join(sh.failures...), "after the last event")
	}
}

// receive starts requests at a steady rate, however many are still waiting.
func (sh *shop) receive(st *stream) {
	for tick := time.Tick(requestInterval); sh.closing.Err() == nil; <-tick {
		sh.calls.Go(func() {
			err := st.locker.Do(sh.t.Context(), st.name, func(context.Context) error {
				sh.occupy(st, st.weight)
				defer sh.occupy(st, -st.weight)
				time.Sleep(requestHold)
				return nil
			})
			sh.mu.Lock()
			defer sh.mu.Unlock()
			if sh.requests++; err != nil {
				sh.failures = append(sh.failures, err)
			}
		})
	}
}

func (sh *shop) occupy(st *stream, weight int) {
	sh.mu.Lock()
	defer sh.mu.Unlock()
	sh.occupied[st.name] += weight
	assert.LessOrEqual(sh.t, sh.occupied[st.name], st.room, "the holders of %s overlap", st.name)
	st.pause, st.served = max(st.pause, time.Since(st.served)), time.Now()
}

// runJob returns once this process or another has run the job.
func (sh *shop) runJob(jobs *lock.Locker) error {
	for {
		err := jobs.Once(sh.t.Context(), "report", time.Hour, func(ctx context.Context) error {
			lk, _ := lock.FromContext(ctx)
			sh.runs.Add(1)
			sh.job.Store(lk)
			select {
			case <-ctx.Done():
			case <-sh.closing.Done():
			}
			return context.Cause(ctx)
		})
		switch {
		case errors.Is(err, lock.ErrDone):
			return nil
		case err == nil, errors.Is(err, lock.ErrLost), sh.t.Context().Err() != nil:
			return err
		} // otherwise it has waited for the process that runs the job
	}
}

func (sh *shop) requireJobRenewed() {
	sh.t.Helper()
	job, renewed := sh.job.Load(), time.Now().Add(longPeriod) // only a later renewal sets a later deadline
	sh.await(func(c *assert.CollectT) { require.True(c, job.Deadline().After(renewed) || !job.Valid()) })
	require.NoError(sh.t, context.Cause(job.Context()))
}

// outcome waits until every stream has worked off its backlog. It returns what has
// happened since the previous call.
func (sh *shop) outcome(event string) (pause time.Duration, failures []error) {
	sh.t.Helper()
	began := time.Now()
	for _, st := range sh.streams { // a Locker serves its callers in about the order of their arrival
		require.NoError(sh.t, st.locker.Do(sh.t.Context(), st.name, func(context.Context) error { return nil }), event)
	}
	sh.await(func(c *assert.CollectT) {
		sh.mu.Lock()
		defer sh.mu.Unlock()
		for _, st := range sh.streams {
			require.True(c, st.served.After(began), "%s: %s is not served", event, st.name)
		}
	})
	sh.mu.Lock()
	defer sh.mu.Unlock()
	for _, st := range sh.streams {
		pause, st.pause = max(pause, st.pause), 0
	}
	sh.t.Logf("%s: %d of %d requests failed, pause %.2f s", event, len(sh.failures), sh.requests, pause.Seconds())
	failures, sh.failures, sh.requests = sh.failures, nil, 0
	return pause, failures
}

func (sh *shop) requireNoFailure(event string) {
	sh.t.Helper()
	_, failures := sh.outcome(event)
	require.NoError(sh.t, errors.Join(failures...), event)
}
