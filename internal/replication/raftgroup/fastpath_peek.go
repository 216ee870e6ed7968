package raftgroup

// Peek calls read on the caller's goroutine if no turn is running, and reports whether it has. That
// is much cheaper than Post, which wakes the loop for a turn. Peek never waits, so a loop may call
// it on another one.
//
// read sees the Core and its state machine as the last turn has left them. It must not change them,
// because other calls may run at the same time. It must not block, because the next turn waits for
// it.
func (l *Loop[S]) Peek(read func()) bool {
	if !l.owned.TryRLock() {
		return false
	}
	defer l.owned.RUnlock()

	read()
	return true
}
