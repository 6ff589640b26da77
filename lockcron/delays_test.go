package lockcron

import (
	"runtime"
	"testing"
	"testing/synctest"
	"time"
	"weak"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock"
	"github.com/lock/lock/locktest"
)

func TestAdaptersShareOneRecord(t *testing.T) {
	adapter := func() *markLocker { return Locker(lock.NewWithStore(locktest.New(t))).(*markLocker) }
	first := adapter()
	for range 1000 {
		require.Same(t, first.delays, adapter().delays)
	}
}

// A timer would make a test that sleeps for years take minutes, and hide a deadlock.
func TestBubbleHasOwnRecordAndNoHeartbeat(t *testing.T) {
	outside := delaysOf(nil)
	synctest.Test(t, func(t *testing.T) {
		d := Locker(lock.NewWithStore(locktest.New(t))).(*markLocker).delays
		require.NotSame(t, outside, d)
		time.Sleep(time.Hour)
		_, delayed := d.since(0)
		require.False(t, delayed)
		require.Zero(t, d.lastBeat)
	})
}

// Virtual time cannot stall, so the test backdates the last heartbeat.
func TestStallIsDelay(t *testing.T) {
	for gap, want := range map[time.Duration]bool{minDelay - 1: false, minDelay: true} {
		for _, next := range []time.Duration{0, 5 * time.Second} { // before and after the next heartbeat
			synctest.Test(t, func(t *testing.T) {
				d := &delays{starts: map[int64]int64{}}
				d.watchStalls()
				time.Sleep(time.Minute)
				synctest.Wait()
				stalled := time.Now().Add(-gap)
				d.mu.Lock()
				d.lastBeat = stalled.Add(min(next, heartbeat))
				d.mu.Unlock()
				time.Sleep(next)
				first, delayed := d.since(0)
				if require.Equal(t, want, delayed, "%v, %v", gap, next); want {
					require.Equal(t, dueSecond(stalled), first)
				}
			})
		}
	}
}

// Each call takes half a second, and the second begins before the first has ended.
func TestOverlappingCallsAreDelayUnlessOneSucceeds(t *testing.T) {
	for result, want := range map[error]bool{nil: false, lock.ErrHeld: false, lock.ErrUnknown: true} {
		synctest.Test(t, func(t *testing.T) {
			d := &delays{starts: map[int64]int64{}}
			call := func() {
				_ = d.call(func() error {
					time.Sleep(500 * time.Millisecond)
					return result
				})
			}
			go call()
			time.Sleep(400 * time.Millisecond)
			call()
			_, delayed := d.since(0)
			require.Equal(t, want, delayed, result)
		})
	}
}

func TestHeartbeatDoesNotKeepRecordAlive(t *testing.T) {
	d := &delays{starts: map[int64]int64{}}
	d.watchStalls()
	record := weak.Make(d)
	require.Eventually(t, func() bool {
		runtime.GC()
		return record.Value() == nil
	}, time.Minute, time.Millisecond)
}
