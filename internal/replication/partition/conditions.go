package partition

import (
	"errors"
	"io/fs"
	"time"

	"github.com/oncemq/oncemq/internal/replication/raftgroup"
)

// A leader that rejects work for a reason of its own node must offer its leadership to the other
// replicas. Some such reasons are states, like a full disk, which the rejection and the conditions
// both ask the Host about. The others show only when a request fails. Their error is a LocalError,
// and responding with one is what starts the leadership transfer.

const (
	// offerTime is how long after a LocalError a leader tries to transfer its leadership.
	offerTime = 10 * time.Second
	// fileProbation is how long a follower declines the leadership after its files have failed. It
	// reads little, so the absence of further errors proves nothing.
	fileProbation = 10 * time.Minute
)

// noteRejection starts the condition of err if that is a LocalError.
func (sm *stateMachine) noteRejection(now time.Time, err error) {
	local, ok := errors.AsType[*raftgroup.LocalError](err)
	if !ok {
		return
	}

	if sm.rejectedAt == nil {
		sm.rejectedAt = make(map[raftgroup.Conditions]time.Time)
	}
	sm.rejectedAt[local.Condition] = now
}

// noteReadError is noteRejection for a read on any goroutine. It ignores the errors that do not
// come from the file system, and those of a file that was closed during the read.
func (r *Replica) noteReadError(err error) {
	if _, ok := errors.AsType[*fs.PathError](err); !ok || errors.Is(err, fs.ErrClosed) {
		return
	}

	if r.sm.readErrorPosted.CompareAndSwap(false, true) {
		r.loop.Post(func(now time.Time) {
			r.sm.readErrorPosted.Store(false)
			r.sm.noteRejection(now, &raftgroup.LocalError{Err: err, Condition: raftgroup.FilesFailing})
		})
	}
}

// conditions returns the partition's reasons to leave the leadership to another replica.
func (sm *stateMachine) conditions() raftgroup.Conditions {
	leads := sm.raft.Ready()
	set := sm.host.Conditions(leads) |
		raftgroup.DiskFull.If(sm.host.DiskFull() || sm.keys.Overflows()) |
		raftgroup.MetadataStale.If(sm.host.MetadataStale()) |
		raftgroup.Withholding.If(sm.stuckBelowTombstoneFloor())

	if leads {
		return set |
			sm.rejectedWithin(offerTime, raftgroup.ProducerLimit) |
			sm.rejectedWithin(offerTime, raftgroup.FilesFailing)
	}

	// A follower declines at the first sign that it would reject the same work. Otherwise the
	// leadership would go around while all nodes have the same fault.
	return set | raftgroup.FilesFailing.If(sm.keys.FilesFailing()) | sm.rejectedWithin(fileProbation, raftgroup.FilesFailing)
}

// rejectedWithin returns condition if its last LocalError is younger than age.
func (sm *stateMachine) rejectedWithin(age time.Duration, condition raftgroup.Conditions) raftgroup.Conditions {
	at, ok := sm.rejectedAt[condition]
	return condition.If(ok && sm.raft.Now().Sub(at) < age)
}
