package compat

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// Readers of both versions share the lock, and queue with writers in one order.
func readWriteQueue(t *testing.T, a, b version) {
	reads, writes := config{Side: "read"}, config{Side: "write", Fencing: true}
	first, second := a.start(t, reads), b.start(t, reads)
	writer, late := b.start(t, writes), a.start(t, reads)
	waiting := func(n int) {
		await(t, "a queue entry", func() bool { return len(first.do("Inspect").Info.Waiters) == n })
	}
	first.do("Acquire")
	second.do("TryAcquire")
	writer.do("TryAcquire", "ErrHeld")
	writer.send(request{Op: "Acquire"})
	waiting(1)
	late.do("TryAcquire", "ErrHeld")
	late.send(request{Op: "Acquire"})
	waiting(2)

	second.do("Release")
	first.do("Release")
	fence := writer.receive().Fence
	first.do("TryAcquire", "ErrHeld")
	a.start(t, writes).do("TryAcquire", "ErrHeld")
	writer.do("Release")
	late.receive()
	late.do("Release")
	require.Greater(t, a.start(t, writes).do("TryAcquire").Fence, fence)
}
