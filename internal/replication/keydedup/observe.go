package keydedup

// This file has what the tests of package partition cannot get in any other way.

// Load is what a State holds in memory besides its index.
type Load struct {
	Queued int
	// Uncharged and Overflow count toward maxUnchargedBytes and maxOverflowKeys.
	Uncharged, Overflow int
	HasHead, HasLearner bool
}

// Load returns the current Load. k may be nil.
func (k *State) Load() Load {
	if k == nil {
		return Load{}
	}
	return Load{
		Queued: len(k.queue), Uncharged: k.uncharged, Overflow: k.overflow,
		HasHead: k.head != nil, HasLearner: k.learner != nil,
	}
}

// AddLoad stands in for the million keys that it takes to reach a limit.
func (k *State) AddLoad(uncharged, overflow int) {
	k.uncharged += uncharged
	k.overflow += overflow
}
