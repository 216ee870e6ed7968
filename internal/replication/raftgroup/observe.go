package raftgroup

// This file has what the simulator and the tests of state machines cannot get in any other way.

// HeldBytes returns the bytes that were submitted and not released.
func (l *Loop[S]) HeldBytes() int {
	l.box.mu.Lock()
	defer l.box.mu.Unlock()
	return l.box.held
}

// Flushing reports whether a write or a roll of the log is queued or running.
func (l *Loop[S]) Flushing() bool { return l.writer.Flushing() }
