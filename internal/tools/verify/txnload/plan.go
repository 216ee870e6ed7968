package txnload

import (
	"math/rand/v2"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// fate is how a transaction is meant to end.
type fate uint8

const (
	commit        fate = iota
	abort              // with EndTxn
	crash              // the producer is restarted instead of ending it
	crashInCommit      // the producer is restarted without waiting for the response to its commit
	fence              // a new instance starts halfway, and the old one goes on and tries to commit
	abandon            // the producer takes another transactional ID, so only the timeout ends it
)

// burst is one batch of a transaction.
type burst struct {
	partition int32
	records   int
}

// plan describes a transaction. Its middle is after the first burst.
type plan struct {
	bursts []burst
	fate   fate
	// consume reads input in the middle, and sends the offset behind it after the last burst. The
	// later bursts stand for the output.
	consume bool
	hold    *kmsg.Key // the proxy holds back the first such request after the middle
	hang    bool      // the client has to time out on that request
	release bool      // the proxy delivers a held request in the middle
}

// opening is how each producer begins, so that even the shortest run has every case. A held commit
// arrives in a transaction that aborts, and a held abort in one that commits.
var opening = []plan{
	{fate: commit, hold: new(kmsg.EndTxn)},
	{fate: abort, consume: true, release: true, hold: new(kmsg.EndTxn)},
	{fate: commit, consume: true, release: true, hold: new(kmsg.Produce)},
	{fate: fence, consume: true, release: true},
	{fate: crash, consume: true},
	{fate: crashInCommit, consume: true},
	{fate: commit, consume: true},
}

// abandonOdds makes one transaction in so many wait for its timeout, which stalls the consumers of
// its partitions for that long.
const abandonOdds = 3000

// randomBursts returns 2 to 4 batches of 1 to 3 records.
func randomBursts(rng *rand.Rand, partitions int32) []burst {
	bursts := make([]burst, 2+rng.IntN(3))
	for i := range bursts {
		bursts[i] = burst{rng.Int32N(partitions), 1 + rng.IntN(3)}
	}
	return bursts
}

// randomPlan returns a plan without bursts.
func randomPlan(rng *rand.Rand, old, mayAbandon bool) plan {
	if rng.IntN(abandonOdds) == 0 && mayAbandon {
		return plan{fate: abandon}
	}
	p := plan{consume: rng.IntN(2) == 0, release: rng.IntN(2) == 0, hang: rng.IntN(30) == 0}
	switch roll := rng.IntN(100); {
	case roll < 15:
		p.fate = abort
	case roll < 17:
		p.fate = crash
	case roll < 20:
		p.fate = crashInCommit
	case roll < 22:
		p.fate = fence
	}
	switch roll := rng.IntN(100); {
	case roll < 15:
		p.hold = new(kmsg.EndTxn)
	case roll < 20:
		p.hold = new(kmsg.Produce)
	case roll < 25 && p.consume && !old: // see producer.sendOffset
		p.hold = new(kmsg.TxnOffsetCommit)
	}
	return p
}
