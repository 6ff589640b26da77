package transport

// QueueAll makes b batch every command, and holds the queue until start is
// called.
func (b *Batcher) QueueAll() (start func()) {
	b.maxDirect, b.starting = 0, true
	return func() { go b.flush() }
}

// Withdraw does what a caller does when it gives up.
func (m *Message) Withdraw() bool { return m.withdraw() }
