package raftgroup

// This file has what the simulator and the tests of state machines cannot get in any other way.

// NewSmallCatchUpBudget returns a budget whose rounds have about readBytes, so that a small log
// takes many. Its window has room for the given number of them, which must be at least 1.
func NewSmallCatchUpBudget(readBytes, rounds int) *CatchUpBudget {
	b := newCatchUpBudget(nil, roundBytes+(rounds-1)*max(readBytes, minRoundBytes))
	b.readBytes = readBytes
	return b
}

// SentRounds returns the rounds that were sent to a node and still hold their claims. It must
// not run concurrently with a turn.
func (b *CatchUpBudget) SentRounds(node uint32) (count int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, p := range b.peers {
		for _, c := range p.active {
			if p.node == node && c.sent {
				count++
			}
		}
	}
	return count
}

// HeldBytes returns the bytes that were submitted and not released.
func (l *Loop[S]) HeldBytes() int {
	l.box.mu.Lock()
	defer l.box.mu.Unlock()
	return l.box.held
}

// Flushing reports whether a write or a roll of the log is queued or running.
func (l *Loop[S]) Flushing() bool { return l.writer.Flushing() }
