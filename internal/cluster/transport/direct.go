package transport

import "time"

const (
	// directBytes is the largest item that its sender writes itself.
	directBytes = 32 * kib
	// directPause is how long after a write the next message is left to the writer. Messages that
	// follow each other more closely then share a write.
	directPause = 100 * time.Microsecond
)

// writeClock times directPause, for which ticks are too coarse.
func writeClock() time.Time { return time.Now() } //nolint:forbidigo // it only decides which goroutine writes

// writeDirectly writes a small message on the caller's goroutine if the connection is idle, which
// saves waking the writer, and reports whether it took the message. It never waits: the writer
// sends what the socket has no room for, ahead of the queue.
func (c *connection) writeDirectly(i *item) bool {
	if i.size > directBytes || !c.socket.CanTry() || !c.outbox.mu.TryLock() {
		return false
	}
	o := &c.outbox
	defer o.mu.Unlock()
	if c.hasUnsent() || writeClock().Sub(o.wroteAt) < directPause || !c.queue.idle() {
		return false
	}
	o.begin()
	o.item(i)
	o.endHeartbeats()
	o.cutPiece()
	o.joined = o.joined[:0]
	for _, piece := range o.pieces {
		o.joined = append(o.joined, piece...)
	}
	clear(o.pieces)
	var n int
	if c.tls != nil {
		n = c.tls.tryWrite(o.joined)
	} else {
		n = c.socket.TryWrite(o.joined)
	}
	c.delivery.written.Add(int64(n))
	o.wroteAt, o.unsent = writeClock(), o.joined[n:]
	if c.hasUnsent() {
		c.queue.signal()
	}
	return true
}

// hasUnsent reports whether a direct write has left bytes for the writer. outbox.mu must be held.
func (c *connection) hasUnsent() bool {
	return len(c.outbox.unsent) > 0 || c.tls != nil && len(c.tls.unsent) > 0
}

// idle reports whether the queue is open and empty.
func (q *queue) idle() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return !q.closed && len(q.items)+len(q.bulk)+len(q.snapshots) == 0
}
