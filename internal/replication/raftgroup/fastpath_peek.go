package raftgroup

// Peek calls read on the caller's goroutine, or does nothing if a turn is running. That is much
// cheaper than Post, which wakes the loop for a turn. Peek never waits, so one loop may call it on
// another.
//
// read sees the Core and its state machine as the last turn has left them. It must not change them,
// because other calls may run at the same time. It must not block, because the next turn waits for
// it.
func (l *Loop[S]) Peek(read func()) {
	if l.owned.TryRLock() {
		defer l.owned.RUnlock()
		read()
	}
}
