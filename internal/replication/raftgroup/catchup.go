package raftgroup

import (
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/catchup"
)

// This file connects the Core to package catchup.

// newCatchUp creates both sides of catch-up. They start no job before NewLoop has set c.jobs.
func (c *Core) newCatchUp(cfg Config, budget *catchup.Budget) {
	shared := catchup.Config{
		ID:       uint64(c.id),
		Group:    c.group(),
		Log:      c.log,
		Logger:   c.logger,
		Budget:   budget,
		Jobs:     &c.jobs,
		Clock:    cfg.Clock,
		Throttle: cfg.Throttle,
		DiskLow:  cfg.DiskLow,
	}
	c.catchUp = catchup.NewSender(shared, catchUpReplica{c})
	c.download = catchup.NewReceiver(shared, catchUpReplica{c})
}

// catchUpJobs returns jobs that run through spawn, or through the host if that is nil.
func (l *Loop[S]) catchUpJobs(spawn func(func())) catchup.Jobs {
	if spawn == nil {
		spawn = func(job func()) { l.host.Background(job) }
	}
	return catchup.Jobs{
		Run:    func(job func() task) { spawn(func() { l.box.post(job()) }) },
		Wake:   l.box.wake,
		Failed: l.snapshots.reportFailure,
	}
}

// stopCatchUp releases the claims of a leader that steps down or goes offline.
func (c *Core) stopCatchUp() {
	for i := range c.followers.peers {
		c.catchUp.End(c.now, &c.followers.peers[i].Follower)
	}
	c.catchUp.Stop()
}

// hasFileTransfers reports whether anything is kept for a transfer, whose time limit needs ticks.
func (c *Core) hasFileTransfers() bool {
	return slices.ContainsFunc(c.followers.peers, func(v peerProgress) bool { return v.HasFileTransfer() })
}

// filterForFileTransfer handles a valid message as far as file transfers are concerned, and reports
// whether Raft is to see it.
func (c *Core) filterForFileTransfer(now time.Time, m *pb.Message) bool {
	switch m.GetType() {
	case pb.MsgApp:
		return !c.download.TakeAppend(now, m)
	case pb.MsgAppResp:
		return !c.catchUp.TakeResponse(now, m)
	case pb.MsgSnap:
		// A snapshot with files is held back if Raft might install it.
		b, _ := c.decodeSnapshot(m.GetSnapshot())
		status := c.node.BasicStatus()
		if len(b.Manifest) > 0 && m.GetTerm() >= status.GetTerm() && uint64(b.Index) > status.GetCommit() {
			c.download.Hold(now, m, b)
			return false
		}
	}
	return true
}

// NeededCleanPoint returns the clean point that this leader needs before it can send a snapshot to
// a waiting follower, or 0. It is the start of a segment.
func (c *Core) NeededCleanPoint() batch.Offset { return c.catchUp.NeededCleanPoint() }

// catchUpReplica implements catchup.Leader and catchup.Recipient, and so is the only way from that
// package back to the Core.
type catchUpReplica struct{ c *Core }

func (r catchUpReplica) Position() catchup.Position {
	c := r.c
	return catchup.Position{
		Term: c.term, TermStart: c.termStart, Applied: c.applied, Flushed: c.followers.flushed, Last: c.lastIndex,
	}
}

func (r catchUpReplica) Send(m *pb.Message)            { r.c.out = append(r.c.out, m) }
func (r catchUpReplica) Raft() *raft.RawNode           { return r.c.node }
func (r catchUpReplica) Repairs() bool                 { return r.c.reconciler.repair }
func (r catchUpReplica) ShouldDrop(m *pb.Message) bool { return r.c.shouldDrop(m) }
func (r catchUpReplica) LogStart() batch.Offset        { return r.c.sm.LogStart() }
func (r catchUpReplica) RequestSweep()                 { r.c.RequestSweep() }
func (r catchUpReplica) Installing() bool              { return r.c.incoming != nil }
func (r catchUpReplica) DiskFull() bool                { return r.c.diskFull() }

func (r catchUpReplica) Follower(id uint64) *catchup.Follower {
	if v := r.c.followers.peer(id); v != nil {
		return &v.Follower
	}
	return nil
}

func (r catchUpReplica) FullFollower(id uint64) (needed raftid.Index, full bool) {
	if p := r.c.fullPeer(id); p != nil {
		return p.sent.needed, true
	}
	return 0, false
}

func (r catchUpReplica) WritesDependOn(now time.Time, follower uint64) bool {
	c := r.c
	v := c.followers.peer(follower)
	if v.Learner || c.MajoritySuffices() && c.applied == c.lastIndex {
		return false
	}
	keepsUp := func(id uint64) bool {
		o := c.followers.peer(id)
		return id == uint64(c.id) || o != v && !o.Behind() && now.Sub(o.caughtUpAt) <= catchup.MaxSilence
	}
	return !c.members.quorum(keepsUp) || v.staying && countVoters(c.members.Voters, keepsUp) < c.MinISR()
}

func (r catchUpReplica) Needed(now time.Time, index raftid.Index) bool {
	return r.c.space.follower.needs(now, index)
}

func (r catchUpReplica) ClaimSpace(now time.Time, index raftid.Index, bytes int) bool {
	c := r.c
	if c.diskFull() {
		return c.mayTake(now, index, bytes)
	}
	return c.space.admitPart == nil || c.space.admitPart(bytes)
}
