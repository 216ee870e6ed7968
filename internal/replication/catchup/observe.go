package catchup

// This file has what the simulator and the tests of package raftgroup cannot get in any other way.

// NewSmallBudget returns a budget whose rounds have about readBytes, so that a small log
// takes many. Its window has room for the given number of them, which must be at least 1.
func NewSmallBudget(readBytes, rounds int) *Budget {
	b := newBudget(nil, roundBytes+(rounds-1)*max(readBytes, minRoundBytes))
	b.readBytes = readBytes
	return b
}

// SentRounds returns the rounds that were sent to a node and still hold their claims. It must
// not run concurrently with a turn.
func (b *Budget) SentRounds(node uint32) (count int) {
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
