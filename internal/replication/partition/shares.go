package partition

import (
	"context"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/share"
	"github.com/oncemq/oncemq/internal/replication/sharequeue"
	"github.com/oncemq/oncemq/internal/replication/sharestate"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// This file connects a replica to the rules for share groups. Every replica applies their frames to
// a sharestate.State. A leader that has been asked about share groups also runs a sharequeue.Leader,
// until it steps down.

// Shares is a replica's API for share groups. It is safe for concurrent use. No method but Progress
// blocks, so the caller must limit its requests in flight. One caller's requests are handled in call
// order. A replica that does not lead ends them with share.ErrNotLeader, possibly within the call.
//
// No request may be made before the cluster has version 4.
type Shares struct{ r *Replica }

// Shares returns the replica's API for share groups.
func (r *Replica) Shares() Shares { return Shares{r} }

// Fetch is sharequeue.Leader.Fetch. If a is not nil, it is acknowledged first, and shares a frame with
// the records of a turn that follows at once. The caller must call EndSession later.
func (s Shares) Fetch(a *sharequeue.Acknowledgment, f sharequeue.Fetch) {
	s.r.postShareTask(func(now time.Time, l *sharequeue.Leader) {
		if a != nil {
			acknowledge(now, l, *a)
		}
		if l == nil {
			f.Offer(sharequeue.Offer{Err: share.ErrNotLeader})
			return
		}
		l.Fetch(now, f)
	})
}

// Acknowledge is sharequeue.Leader.Acknowledge.
func (s Shares) Acknowledge(a sharequeue.Acknowledgment) {
	s.r.postShareTask(func(now time.Time, l *sharequeue.Leader) { acknowledge(now, l, a) })
}

func acknowledge(now time.Time, l *sharequeue.Leader, a sharequeue.Acknowledgment) {
	if l == nil {
		a.Done(share.ErrNotLeader)
		return
	}
	l.Acknowledge(now, a)
}

// Acquire is sharequeue.Leader.Acquire.
func (s Shares) Acquire(a sharequeue.Acquisition) {
	s.r.postShareTask(func(now time.Time, l *sharequeue.Leader) {
		if l == nil {
			a.Done(nil, share.ErrNotLeader)
			return
		}
		l.Acquire(now, a)
	})
}

// EndSession is sharequeue.Leader.EndSession. It must be the session's last request.
func (s Shares) EndSession(session sharequeue.Session) {
	s.r.postShareTask(func(now time.Time, l *sharequeue.Leader) {
		if l != nil {
			l.EndSession(now, session)
		}
	})
}

// Maintain is sharequeue.Leader.Maintain. It does nothing unless the replica leads and has share
// groups, and does not wake a sleeping Raft group unless it has something to write.
func (s Shares) Maintain() {
	if status := s.r.Status(); !status.Ready || status.ShareGroups == 0 {
		return
	}

	s.r.postShareTask(func(now time.Time, l *sharequeue.Leader) {
		if l != nil {
			l.Maintain(now)
		}
	})
}

// Progress describes the partition's share groups, ascending by name. It fails with
// share.ErrNotLeader or the context's error. To exclude a deposed leader, call ReadIndex first.
func (s Shares) Progress(ctx context.Context) ([]share.Progress, error) {
	result := make(chan []share.Progress, 1)
	s.r.postShareTask(func(_ time.Time, l *sharequeue.Leader) {
		if l != nil {
			result <- l.Progress()
		}
		close(result)
	})

	select {
	case progress, leads := <-result:
		if !leads {
			return nil, share.ErrNotLeader
		}
		return progress, nil
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}

// TurnBytes returns the size of the whole batches that hold the offsets of a turn, up to maxBytes
// but at least that of the first. It fails like Read.
func (s Shares) TurnBytes(turn share.Range, maxBytes int) (int, error) {
	whole, err := s.r.available(turn.First, turn.Next, maxBytes)
	if err != nil || whole.Bytes >= maxBytes || whole.Bytes > 0 && !whole.More {
		return whole.Bytes, err
	}

	// The turn ends inside a batch, which that search has left out.
	last, err := s.r.Available(turn.Next-1, 0)
	if err != nil || whole.Bytes == 0 {
		return last.Bytes, err
	}
	return min(whole.Bytes+last.Bytes, maxBytes), nil
}

// shareTask is a request or a result for the Leader. l is nil unless the replica leads.
type shareTask func(now time.Time, l *sharequeue.Leader)

// shareMailbox collects the tasks for the next step, so that they share their frames.
type shareMailbox struct {
	mu    sync.Mutex
	tasks []shareTask
}

func (r *Replica) postShareTask(task shareTask) {
	box := &r.shareTasks
	box.mu.Lock()
	posted := len(box.tasks) > 0 || r.loop != nil && r.loop.Post(r.runShareStep)
	if posted {
		box.tasks = append(box.tasks, task)
	}
	box.mu.Unlock()

	if !posted {
		task(time.Time{}, nil)
	}
}

func (r *Replica) runShareStep(now time.Time) {
	box := &r.shareTasks
	box.mu.Lock()
	tasks := box.tasks
	box.tasks = nil
	box.mu.Unlock()

	sm := r.sm
	sm.raft.SetNow(now)
	if sm.shares.leader == nil && sm.raft.CheckReady() == nil {
		r.startShareLeader()
	}

	// A dropped proposal closes the Leader, and the remaining tasks then get nil.
	for _, task := range tasks {
		task(now, sm.shares.leader)
	}
	if sm.shares.leader != nil {
		sm.shares.leader.EndStep(now)
	}
}

// shares is a partition's state of share groups. As for producers, pending adds the leader's
// proposals to applied.
type shares struct {
	applied, pending sharestate.State
	leader           *sharequeue.Leader
}

func (r *Replica) startShareLeader() {
	p := &sharePartition{Host: r.host, r: r}
	p.leader = sharequeue.NewLeader(sharequeue.Config{
		Partition: p,
		Host:      r.host.Shares(),
		Logger:    r.logger,
		State:     &r.sm.shares.pending,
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
	return sharequeue.Log{Start: s.LogStart, LastStable: s.LastStable, HighWatermark: s.HighWatermark, Gaps: s.Gaps}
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

func (c shareCommand) addToPending(sm *stateMachine) { sm.shares.pending.Apply(c.frame) }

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
