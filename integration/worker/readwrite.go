package worker

import (
	"slices"

	"github.com/redis/go-redis/v9"

	"github.com/lock/lock"
	"github.com/lock/lock/driver"
	"github.com/lock/lock/rwlock"
)

// writeStore is a recordingStore that also implements driver.ReadWriter.
type writeStore struct{ *recordingStore }

func (s writeStore) Places() int { return s.Store.(driver.ReadWriter).Places() }
func (s writeStore) Reads() bool { return s.Store.(driver.ReadWriter).Reads() }

// readWriteWorkloads returns the workloads on ReadWrite and KeptReadWrite.
func (w *worker) readWriteWorkloads(rdb redis.UniversalClient) []workload {
	if len(w.ReadWrite) == 0 {
		return nil
	}
	read, write := rwlock.NewStores(rdb)
	recording := newRecordingStore(write, w.rec)
	readers := workload{
		locker: lock.NewWithStore(read, w.options()...), shared: true, goroutines: 4,
		names: w.ReadWrite, ttl: w.TTL, maxHold: 5 * w.MaxHold, // longer, so that readers meet
	}
	writers := workload{
		locker: lock.NewWithStore(writeStore{recording}, w.options()...), store: recording, goroutines: 2,
		names: w.ReadWrite, ttl: w.TTL, maxHold: w.MaxHold,
	}
	all := []workload{readers, writers}
	if len(w.KeptReadWrite) > 0 {
		for _, long := range all {
			long.goroutines, long.names, long.maxHold = 1, w.KeptReadWrite, 2*w.TTL
			all = append(all, long)
		}
	}
	if w.Claims {
		for _, d := range all {
			all = append(all, d.asClaims(1))
		}
	}
	return slices.Concat(all, w.inBursts(readers, w.HurriedReadWrite, 3), w.inBursts(writers, w.HurriedReadWrite, 3))
}
