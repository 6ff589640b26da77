package transport

// QueueAll makes b batch every command, and holds the queue until start is
// called.
func (b *Batcher) QueueAll() (start func()) {
	b.maxDirect, b.starting = 0, true
	return func() { go b.flush() }
}

// BatchRetries makes b count as so busy that it batches even retries.
func (b *Batcher) BatchRetries() { b.active.Add(b.maxDirect + maxParallel) }
