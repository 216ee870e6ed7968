package partition

import (
	"time"

	"github.com/oncemq/oncemq/internal/replication/sharequeue"
	"github.com/oncemq/oncemq/internal/replication/sharestate"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// This file connects a replica to the rules for share groups. Every replica applies their frames to
// a sharestate.State. A leader that has been asked about share groups also runs a sharequeue.Leader,
// until it steps down.

// shares is a partition's state of share groups.
type shares struct {
	applied sharestate.State
	leader  *sharequeue.Leader
}

// pendingShares returns a copy of the applied state with the leader's proposals. It is not kept up to date,
// because a sharequeue.Leader has its own, and only its start and a checksum need this one.
func (sm *stateMachine) pendingShares() *sharestate.State {
	pending := sm.shares.applied.Clone()
	sm.flight.eachUnapplied(func(f *inFlight) {
		if c, isShare := f.command.(shareCommand); isShare {
			pending.Apply(c.frame)
		}
	})
	return &pending
}

func (r *Replica) startShareLeader() {
	p := &sharePartition{Host: r.host, r: r}
	p.leader = sharequeue.NewLeader(sharequeue.Config{
		Partition: p,
		Host:      r.host.Shares(),
		Logger:    r.logger,
		State:     r.sm.pendingShares(),
		Log:       r.shareLog(),
	})
	r.sm.shares.leader = p.leader
}

// stopLeading ends the waiting requests and forgets all locks.
func (s *shares) stopLeading() {
	if l := s.leader; l != nil {
		s.leader = nil
		l.Close()
	}
}

// shareLog returns the published offsets, because a fetch reads only those. The loop goroutine alone
// writes the status, and so needs no lock.
func (r *Replica) shareLog() sharequeue.Log {
	s := &r.status
	return sharequeue.Log{
		Start: s.LogStart, LastStable: s.LastStable, HighWatermark: s.HighWatermark, Compacted: s.Compaction.Target, Gaps: s.Gaps,
	}
}

// sharePartition implements sharequeue.Partition for one Leader.
type sharePartition struct {
	Host
	r      *Replica
	leader *sharequeue.Leader
}

func (p *sharePartition) Committed() *sharestate.State { return &p.r.sm.shares.applied }

// ClaimSpace reaches below the low-water mark, as offset commits do. Members must be able to finish
// the records that are to be deleted.
func (p *sharePartition) ClaimSpace(bytes int) bool {
	claim := p.r.sm.claimReserve
	return claim == nil || claim(bytes)
}

func (p *sharePartition) Propose(f sharestate.Frame, committed func(now time.Time)) {
	p.r.sm.stageCommand(shareCommand{frame: f, proposer: p.leader, committed: committed})
	p.r.sm.proposeStaged()
}

func (p *sharePartition) Post(task func(now time.Time)) {
	p.r.postShareTask(func(now time.Time, l *sharequeue.Leader) {
		if l == p.leader {
			task(now)
		}
	})
}

// shareCommand changes the delivery state of a share group.
type shareCommand struct {
	frame sharestate.Frame
	// proposer and committed are set only on the replica that has staged the command.
	proposer  *sharequeue.Leader
	committed func(now time.Time)
}

func decodeShare(payload []byte) (command, error) {
	f, err := sharestate.ParseFrame(payload)
	return shareCommand{frame: f}, err
}

func (shareCommand) kind() seglog.Kind { return seglog.KindShare }

func (c shareCommand) appendTo(dst []byte) []byte { return c.frame.AppendTo(dst) }

func (shareCommand) addToPending(*stateMachine) {}

func (c shareCommand) apply(sm *stateMachine, _ time.Time) error {
	sm.shares.applied.Apply(c.frame)
	return nil
}

func (c shareCommand) applied(sm *stateMachine, _ bool) {
	if sm.shares.leader == c.proposer {
		c.committed(sm.raft.Now())
	}
}

// withdrawn closes the Leader, whose queues count on the frame. Raft drops proposals only during a
// leadership transfer, which ends all locks anyway.
func (shareCommand) withdrawn(sm *stateMachine, _ error) { sm.shares.stopLeading() }
