package raftgroup

import "math/bits"

// Conditions is a set of reasons why a replica should leave leadership to another one. Under any of
// them it declines leadership transfers, except urgent or requested ones under mildConditions. It
// still follows and votes, and it leads if no other replica can.
type Conditions uint16

const (
	// NotReady means that the node does not serve clients yet, is shutting down, or is drained.
	NotReady Conditions = 1 << iota
	// MetadataStale means that the node's metadata is not confirmed.
	MetadataStale
	// DiskFull means that the node's disk accepts no new batches.
	DiskFull
	// ReadsHung means that reads from the node's disk hang.
	ReadsHung
	// WritesHung means that writes to the node's disk hang or fail.
	WritesHung
	// Corrupt means that a part of the replica's log cannot be read.
	Corrupt
	// Diverged means that the state machine differed from the leader's at the last comparison.
	Diverged
	// Withholding means that the replica cannot serve a part of its log until it has compacted it,
	// and that its last attempt has failed.
	Withholding
	// DiskLow means that the disk is below its low-water mark. It concerns a replica that still
	// stores batches then, but whose coordinator begins no new work.
	DiskLow
	// ProducerLimit means that the node has no room for new producers.
	ProducerLimit
	// FilesFailing means that requests fail because of files that are not corrupt.
	FilesFailing
	// SlowLinks means that the node's round trips to all peers are too long for a leader. For
	// example, a metadata lease takes up to three round trips of the metadata leader to renew. At
	// 900 ms each, the other nodes would reject writes, while that leader's heartbeats still
	// prevent an election.
	SlowLinks
	// Probation means that the node has had ReadsHung recently. It is weaker than the others: the
	// replica declines only the transfers that are not urgent, and does not give up leadership.
	Probation
)

const (
	// partialConditions make a leader reject some requests and serve the others. It hands over to any
	// replica that has none of them. One that has would be no better, and declines.
	partialConditions = DiskLow | ProducerLimit | FilesFailing
	// startupConditions can hold on every node, as after a restart or a lost majority, so elections
	// must not wait for them. A leader transfers leadership when they have lasted for startupTicks.
	startupConditions = NotReady | MetadataStale | SlowLinks | partialConditions
	// replicaConditions make a replica leave campaigning to the others for a while, and make a
	// leader transfer leadership at once, except for Diverged: the fault may have been its
	// predecessor's.
	replicaConditions = DiskFull | ReadsHung | WritesHung | Corrupt | Diverged | Withholding
	// mildConditions make no transfer urgent, and a replica under them accepts one that is.
	mildConditions = SlowLinks | Probation | partialConditions
)

var conditionNames = [...]string{
	"node not ready", "metadata stale", "disk full", "disk read hung", "disk write hung", "log corrupt", "state diverged",
	"compaction failed", "disk space low", "producer limit", "files failing", "slow links", "probation", "none",
}

// String names the first condition in the set.
func (c Conditions) String() string {
	return conditionNames[min(bits.TrailingZeros16(uint16(c)), len(conditionNames)-1)]
}

// urgent reports whether a leader under c cannot go on. Reads that hang again during a probation do
// not count, or slow reads on all nodes would pass leadership around without end.
func (c Conditions) urgent() bool {
	return c&(ReadsHung|Probation) == ReadsHung || c&^(ReadsHung|mildConditions) != 0
}

// If returns c if holds is true, and otherwise the empty set.
func (c Conditions) If(holds bool) Conditions {
	if holds {
		return c
	}
	return 0
}

// AddConditions adds a source of Conditions. The source is called on the loop goroutine in every
// tick, so it must be fast and must not block. AddConditions must be called before the loop starts.
func (c *Core) AddConditions(source func() Conditions) {
	c.conditionSources = append(c.conditionSources, source)
}

// LocalError rejects a request that a replica on another node might accept. A state machine that
// responds with one should report its Condition for a while.
type LocalError struct {
	Err       error
	Condition Conditions // ProducerLimit or FilesFailing
}

func (e *LocalError) Error() string { return e.Err.Error() }

func (e *LocalError) Unwrap() error { return e.Err }

// conditions returns the conditions that hold now.
func (c *Core) conditions() Conditions {
	set := Diverged.If(c.health.diverged) | Corrupt.If(c.log.Corrupt() || c.catchUp.Withholds())
	for _, source := range c.conditionSources {
		set |= source()
	}
	if set&SlowLinks != 0 && c.termStart != 0 && !c.hasMajorityWithoutLeader() {
		set &^= SlowLinks // a new leader would step down before this replica's first response
	}
	return set
}

// hasMajorityWithoutLeader reports whether the other voters that are up form a majority.
func (c *Core) hasMajorityWithoutLeader() bool {
	up := 0
	for _, v := range c.followers.peers {
		if v.ID != uint64(c.id) && v.staying && !v.Down && !v.HeardAt.IsZero() {
			up++
		}
	}
	return up > c.followers.voters/2
}
