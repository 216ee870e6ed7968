package raftgroup

import (
	"errors"
	"fmt"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
)

// StateMachine is the replicated state of a Raft group, together with the requests that wait for
// its entries. A Core calls its methods on the loop goroutine only.
type StateMachine interface {
	// Apply applies the next committed entry. For a record batch, e.Data may hold only the header,
	// and is valid only during the call. An error takes the replica offline: a newer version wrote
	// the entry (ErrNewerLog), or the entry contradicts the state.
	Apply(now time.Time, e *pb.Entry) error
	// Snapshot returns the state after the last applied entry. It is called at segment boundaries
	// and must be fast.
	Snapshot() Snapshot
	// ParseSnapshot decodes a snapshot's Body and Sections without side effects.
	ParseSnapshot(b snapshot.Snapshot) (any, error)
	// Restore replaces the state with the result of ParseSnapshot for b.
	Restore(now time.Time, b snapshot.Snapshot, parsed any)
	// LogStart returns the offset below which the log is no longer needed.
	LogStart() batch.Offset

	// StartServing is called when this replica has applied the first entry of its term as leader.
	// It may propose from then on.
	StartServing()
	// StepDown is called when this replica stops being the leader.
	StepDown()
	// Replicated is called when Core.MinISRIndex may have advanced.
	Replicated()
	// Truncate reports that the unapplied entries from index from on were removed from the log.
	Truncate(from raftid.Index)
	// Fail fails all waiting requests: this replica will never learn their outcome.
	Fail(err error)
}

// Snapshot is a point-in-time copy of a StateMachine.
type Snapshot struct {
	LogStart, NextOffset batch.Offset
	// Sections and KeysNeeded are those of snapshot.Snapshot. Sections must not be modified afterward.
	Sections   snapshot.Sections
	KeysNeeded batch.Offset
	// Prepare, if set, is called on a background goroutine before the snapshot is written, to make
	// the keys below KeysNeeded durable. It may block. After an error the snapshot is tried again
	// later, unless an install has replaced its log. It may be called several times, or never.
	Prepare func() error
	// Body appends the canonical encoding. It is called on a background goroutine, so it must share
	// no mutable state with the StateMachine.
	Body interface{ AppendTo(dst []byte) []byte }
	// Size is the approximate memory that Body holds, in bytes.
	Size int
}

// Errors shared by all state machines. They may be wrapped.
var (
	// ErrNotLeader means that this replica is not the leader, or is not ready yet. The request was
	// not accepted (Kafka error code 6).
	ErrNotLeader = errors.New("not the leader of this partition, or not ready yet")
	// ErrOffline means that the replica can neither write nor read. The request was not accepted
	// (Kafka error code 56).
	ErrOffline = errors.New("partition is offline")
	// ErrLeadershipLost means that Raft accepted the entry, but this replica lost leadership before
	// it learned the outcome. Either the entry was truncated here, though another replica may still
	// commit it, or the number of replicas that have it is unknown. A retry resolves the outcome
	// (Kafka error code 20).
	ErrLeadershipLost = errors.New("leadership lost after append; outcome unknown")
	// ErrStopped means that the replica has stopped. The outcome of an accepted entry is unknown,
	// so the server closes the connection and the client's retry resolves it.
	ErrStopped = errors.New("partition is stopped")
	// ErrNewerLog means that the log holds an entry that this version does not know.
	ErrNewerLog = errors.New("log was written by a newer version")
)

// The following are the methods of Core that a StateMachine calls, apart from Propose, ReadIndex
// and UpdateISR. All of them must be called on the loop goroutine, or before the loop starts.

// Log returns the replica's log.
func (c *Core) Log() *raftlog.Log { return c.log }

// IsReplicated reports whether the Raft group has had another member, voter or learner, since this
// replica was opened. Only then does the replica exchange messages and take ticks. IsReplicated is
// safe for concurrent use.
func (c *Core) IsReplicated() bool { return c.replicated.Load() }

// Term returns the current Raft term.
func (c *Core) Term() batch.Term { return c.term }

// Leader returns the known leader, or 0.
func (c *Core) Leader() raftid.Replica { return c.leader }

// TermStart returns the index of the first entry of this leader's term, or 0 if this replica is not
// the leader.
func (c *Core) TermStart() raftid.Index { return c.termStart }

// Applied returns the index of the last applied entry.
func (c *Core) Applied() raftid.Index { return c.applied }

// LastIndex returns the index of the last entry that Raft has accepted, written or not.
func (c *Core) LastIndex() raftid.Index { return c.lastIndex }

// Now returns the time of the current turn.
func (c *Core) Now() time.Time { return c.now }

// SetNow sets the time that Now returns. The Core sets it only when it processes Raft's output,
// which comes after Handler.Admit in a turn.
func (c *Core) SetNow(now time.Time) { c.now = now }

// CaughtUp reports whether this replica is the leader and has applied the first entry of its term,
// and therefore every entry of earlier leaders. Going offline does not change the result.
func (c *Core) CaughtUp() bool { return c.termStart > 0 && c.applied >= c.termStart }

// Ready reports whether the replica serves requests: it is CaughtUp and not offline.
func (c *Core) Ready() bool { return c.offline == nil && c.CaughtUp() }

// CheckReady returns nil if the replica may propose. Otherwise it returns ErrNotLeader, or
// ErrOffline with the cause.
func (c *Core) CheckReady() error {
	switch {
	case c.offline != nil:
		return fmt.Errorf("%w: %w", ErrOffline, c.offline)
	case !c.Ready():
		return ErrNotLeader
	default:
		return nil
	}
}

// Offline returns why the replica is offline: nil while it runs, ErrStopped after a clean close.
func (c *Core) Offline() error { return c.offline }

// OfflineError returns the error for a request to an offline replica: ErrStopped after a clean
// close, otherwise ErrOffline with the cause.
func (c *Core) OfflineError() error {
	if c.offline == ErrStopped {
		return ErrStopped
	}
	return fmt.Errorf("%w: %w", ErrOffline, c.offline)
}

// ConfigureISR sets min.insync.replicas and replica.lag.time.max.ms. A maxLag of 0 keeps the
// current value, initially 30 s. It may call StateMachine.Replicated.
func (c *Core) ConfigureISR(minInSync int, maxLag time.Duration) {
	c.followers.configure(minInSync, maxLag)
	c.updateMatch()
}

// ISR returns the in-sync replicas in ascending order. It is meaningful only on a leader. The
// caller must not modify the slice.
func (c *Core) ISR() []raftid.Replica { return c.followers.isr }

// MinISR returns min.insync.replicas, capped at the number of voters as in Kafka. Learners and
// outgoing voters do not count.
func (c *Core) MinISR() int { return min(c.followers.minInSync, c.followers.voters) }

// MajoritySuffices reports whether every committed entry satisfies min.insync.replicas.
func (c *Core) MajoritySuffices() bool { return c.followers.majoritySuffices() }

// FlushedIndex returns the last entry that this leader has fsynced. It stays 0 in an unreplicated
// group, where an entry commits as soon as it is fsynced.
func (c *Core) FlushedIndex() raftid.Index { return c.followers.flushed }

// MinISRIndex returns the last entry that min.insync.replicas replicas have fsynced, or MaxIndex if
// MajoritySuffices.
func (c *Core) MinISRIndex() raftid.Index { return c.followers.minISRIndex }

// Diverged returns the value last passed to SetDiverged.
func (c *Core) Diverged() bool { return c.health.diverged }

// SetDiverged records whether the state machine differs from the leader's. A diverged replica leads
// only if no other replica does.
func (c *Core) SetDiverged(diverged bool) { c.health.diverged = diverged }

// Defer runs f on the loop goroutine in the next turn, unless the replica is offline or closed.
func (c *Core) Defer(f func(now time.Time)) { c.deferred = append(c.deferred, f) }

// ReportFileError reports the error of a job that has read or written the replica's key runs. A
// full disk releases the node's reserve, corruption goes to the host, and a failed fsync ends the
// process.
func (c *Core) ReportFileError(err error) { c.jobs.Failed(c.log.PrefixError(err)) }

// RequestRoll rolls the active segment after this turn, unless the segment is empty.
func (c *Core) RequestRoll() { c.rollRequested = true }

// RequestSweep deletes the segments below StateMachine.LogStart after this turn, as far as a
// durable snapshot replaces them and they are not kept for a follower.
func (c *Core) RequestSweep() { c.sweepRequested = true }
