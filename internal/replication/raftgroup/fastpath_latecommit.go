package raftgroup

import (
	"time"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
)

// Raft follows each commit with an empty append to every follower, which doubles the messages of a
// lightly loaded Raft group. Only a follower that clients read needs the commit index that soon.
// Any other says so in its report, and its leader drops those appends: the next append or heartbeat
// brings the commit index within 200 ms. To Raft that is a lost message.
//
// Only the commits of produced entries are late, and none for learners or the metadata group.

// readTicks is how many ticks after its last read a follower still counts as read.
const readTicks = 100

// lateCommits is a replica's part in late commits.
type lateCommits struct {
	allowed bool // Config.LateCommits
	readFor int  // ticks for which the replica still counts as read
	// urgent is the last entry staged that no produce request has caused.
	urgent raftid.Index
}

// sentCommits is what a leader has told one follower about the commit index.
type sentCommits struct {
	sent raftid.Index // in the last append that was not dropped
	// dropped is the last append, if it was dropped. probing is set from a heartbeat response until
	// the end of its turn: Raft then uses an empty append to find out whether entries were lost.
	dropped *pb.Message
	probing bool
}

// ReportRead reports that a client reads this replica as a follower, or waits for its entries. The
// replica then learns of commits without delay. It does nothing on a nil Loop.
func (l *Loop[S]) ReportRead() {
	// Each tick clears the flag, so any number of fetches post one task per tick.
	if l == nil || !l.core.IsReplicated() || l.read.Swap(true) {
		return
	}

	l.postIfOnline(func(time.Time) error {
		c := l.core
		c.late.readFor = readTicks

		// The leader goes on dropping commits until it gets a new report.
		if c.reportsUnread() {
			c.updateReport(c.conditions())
			c.wakeLeader()
		}
		return nil
	})
}

// tick ages the last read.
func (l *lateCommits) tick() { l.readFor = max(l.readFor-1, 0) }

// stage notes the entries whose commit must not be late.
func (l *lateCommits) stage(entries []*pb.Entry) {
	for _, e := range entries {
		if !raftlog.KindOf(e).IsProduced() {
			l.urgent = raftid.Index(e.GetIndex())
		}
	}
}

// unread reports whether the replica may learn of commits late.
func (l *lateCommits) unread() bool { return l.allowed && l.readFor == 0 }

// reportsUnread reports whether this replica's latest report accepts late commits.
func (c *Core) reportsUnread() bool {
	return c.health.report != nil && report(*c.health.report)&reportUnread != 0
}

// recordHeartbeatResponse lets the next empty append to a follower through, and sends it the commit
// index that it has missed if it is read now.
func (c *Core) recordHeartbeatResponse(from uint64, r report) {
	v := c.followers.peer(from)
	if v == nil {
		return
	}

	n := &v.commits
	n.probing = true
	if r&reportUnread == 0 && n.dropped != nil && !c.shouldDrop(n.dropped) {
		c.out = append(c.out, n.dropped)
		n.dropped = nil
	}
}

// endProbes runs when Raft has no output left.
func (c *Core) endProbes() {
	for i := range c.followers.peers {
		c.followers.peers[i].commits.probing = false
	}
}

// isLateCommit reports whether an outgoing message only carries a commit index that can wait, and
// must be dropped.
func (c *Core) isLateCommit(m *pb.Message) (late bool) {
	v := c.followers.peer(m.GetTo())
	if m.GetType() != pb.MsgApp || v == nil {
		return false
	}

	if len(m.GetEntries()) == 0 && !v.commits.probing {
		c.node.WithProgress(func(id uint64, _ raft.ProgressType, p tracker.Progress) {
			late = late || id == v.ID && c.takesLateCommits(v, p)
		})
	}

	// The dropped message is kept, and sent after all if a client starts to read the follower.
	if late {
		v.commits.dropped = m
	} else {
		v.commits.sent = raftid.Index(m.GetCommit())
		v.commits.dropped = nil
	}
	return late
}

// takesLateCommits reports whether a follower is unread, and has been sent the whole log and the
// commits that must not be late.
func (c *Core) takesLateCommits(v *peerProgress, p tracker.Progress) bool {
	f := c.resignation.follower(v.ID)
	unread := f != nil && f.report&reportUnread != 0
	live := !v.Behind() && !v.Down && !v.InRound()
	sentAll := p.State == tracker.StateReplicate && raftid.Index(p.Next) == c.lastIndex+1
	return unread && live && sentAll && v.commits.sent >= max(c.termStart, c.late.urgent)
}
