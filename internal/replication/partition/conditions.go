package partition

import (
	"errors"
	"io/fs"
	"time"

	"github.com/oncemq/oncemq/internal/replication/raftgroup"
)

// A leader that rejects work for a reason of its own node must offer its leadership to the other
// replicas. Some such reasons are states, like a full disk, which the rejection and the conditions
// both ask the Host about. The others show only when a request fails. Their error is a localError,
// and responding with one is what starts the leadership transfer.

const (
	// offerTime is how long after a localError a leader tries to transfer its leadership.
	offerTime = 10 * time.Second
	// fileProbation is how long a follower declines the leadership after its files have failed. It
	// reads little, so the absence of further errors proves nothing.
	fileProbation = 10 * time.Minute
)

// localError rejects a request that a replica on another node might accept.
type localError struct {
	error
	condition raftgroup.Conditions // ProducerLimit or FilesFailing
}

func (e *localError) Unwrap() error { return e.error }

// noteRejection starts the condition of err if that is a localError.
func (p *stateMachine) noteRejection(now time.Time, err error) {
	local, ok := errors.AsType[*localError](err)
	if !ok {
		return
	}

	if p.rejectedAt == nil {
		p.rejectedAt = make(map[raftgroup.Conditions]time.Time)
	}
	p.rejectedAt[local.condition] = now
}

// noteReadError is noteRejection for a read on any goroutine. It ignores the errors that do not
// come from the file system, and those of a file that was closed during the read.
func (p *Replica) noteReadError(err error) {
	if _, ok := errors.AsType[*fs.PathError](err); !ok || errors.Is(err, fs.ErrClosed) {
		return
	}

	if p.sm.readErrorPosted.CompareAndSwap(false, true) {
		p.loop.Post(func(now time.Time) {
			p.sm.readErrorPosted.Store(false)
			p.sm.noteRejection(now, &localError{err, raftgroup.FilesFailing})
		})
	}
}

// conditions returns the partition's reasons to leave the leadership to another replica.
func (p *stateMachine) conditions() raftgroup.Conditions {
	leads := p.raft.Ready()
	set := p.host.Conditions(leads) |
		raftgroup.DiskFull.If(p.host.DiskFull() || p.keysOverflow()) |
		raftgroup.MetadataStale.If(p.host.MetadataStale()) |
		raftgroup.Withholding.If(p.stuckBelowTombstoneFloor())

	if leads {
		return set | p.rejectedWithin(offerTime, raftgroup.ProducerLimit) | p.rejectedWithin(offerTime, raftgroup.FilesFailing)
	}

	// A follower declines at the first sign that it would reject the same work. Otherwise the
	// leadership would go around while all nodes have the same fault.
	keysBehind := p.keys != nil && (p.keys.flush.failed || p.keys.merge.failed && p.keys.index.Behind())
	return set | raftgroup.FilesFailing.If(keysBehind) | p.rejectedWithin(fileProbation, raftgroup.FilesFailing)
}

// rejectedWithin returns condition if its last localError is younger than age.
func (p *stateMachine) rejectedWithin(age time.Duration, condition raftgroup.Conditions) raftgroup.Conditions {
	at, ok := p.rejectedAt[condition]
	return condition.If(ok && p.raft.Now().Sub(at) < age)
}
