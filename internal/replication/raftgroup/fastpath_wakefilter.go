package raftgroup

import (
	"slices"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"

	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// wakeFilter describes the mail that can stay in the mailbox until the next turn, because no response
// depends on it. Waking the loop costs more than the turn itself. The next turn is at most a tick
// away: only a replica that is awake and takes late commits (fastpath_latecommit.go) has wakeFilter.
//
// Each entry then costs the leader two turns instead of four, and a follower one instead of two.
// The zero value lets nothing wait.
type wakeFilter struct {
	// term is set on a leader. Its followers' acknowledgments up to applied change nothing.
	term    uint64
	applied seglog.Index
	// flushes means that the end of a flush changes nothing: on a leader because no follower has
	// those entries yet, and on a follower because they are not committed. The flusher sends a
	// follower's acknowledgments itself.
	flushes bool
}

// maxFilteredMessages is how many peer messages may wait without waking the loop.
const maxFilteredMessages = 64

// coversMessage reports whether a peer message can wait.
func (p wakeFilter) coversMessage(m *pb.Message) bool {
	return p.term != 0 && isAck(m) && m.GetTerm() == p.term && seglog.Index(m.GetIndex()) <= p.applied
}

// coversFlush reports whether the responses of a flush can wait, apart from those to other replicas.
func (p wakeFilter) coversFlush(responses []*pb.Message) bool {
	return p.flushes && !slices.ContainsFunc(responses, func(m *pb.Message) bool {
		return !isAck(m) && (m.GetType() != pb.MsgStorageAppendResp || m.GetSnapshot() != nil)
	})
}

func isAck(m *pb.Message) bool { return m.GetType() == pb.MsgAppResp && !m.GetReject() }

// acksLeader reports whether a response of a flush is a follower's acknowledgment.
func acksLeader(m *pb.Message) bool { return isAck(m) && m.GetTo() != m.GetFrom() }

// AwaitFlush tells a leader that a response waits for Core.FlushedIndex, and not for the commit. It
// holds for the entries proposed up to the end of this turn.
func (c *Core) AwaitFlush() { c.flushAwaited = true }

// wakeFilter returns what can wait after a turn.
func (c *Core) wakeFilter() wakeFilter {
	switch {
	case !c.late.allowed || c.offline != nil || c.leader == 0 || !c.IsReplicated():
		return wakeFilter{}
	case c.termStart == 0:
		return wakeFilter{flushes: c.reportsUnread() && c.incoming == nil && c.commit == c.applied}
	}
	c.flushAwaited = c.flushAwaited && c.followers.flushed < c.lastIndex
	steady := len(c.voters) > 1 && c.Ready() && c.MajoritySuffices() && c.membershipIdle() && len(c.space.peers) == 0 &&
		!c.transferring(c.now)
	p := wakeFilter{term: uint64(c.term), applied: c.applied, flushes: !c.flushAwaited}
	c.node.WithProgress(func(id uint64, _ raft.ProgressType, progress tracker.Progress) {
		if id != uint64(c.id) {
			v := c.followers.peer(id)
			steady = steady && v != nil && c.takesLateCommits(v, progress)
			p.flushes = p.flushes && seglog.Index(progress.Match) <= c.applied
		}
	})
	if !steady {
		return wakeFilter{}
	}
	return p
}
