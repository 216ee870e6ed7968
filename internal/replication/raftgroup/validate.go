package raftgroup

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"time"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/catchup"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
)

// receive steps messages from other replicas. An error takes the replica offline.
func (c *Core) receive(now time.Time, messages []*pb.Message) error {
	for _, m := range messages {
		if c.outdatedByMove(m) {
			continue
		}

		// Raft trusts its peers and panics on impossible messages, so those are dropped first. A
		// replica that has lost the end of its log stays behind instead of crashing the process.
		if err := c.validate(m); err != nil {
			c.warnDropped(now, m, err)
			if errors.Is(err, errCommitPastEnd) {
				c.recordMissing(m)
			}
			continue
		}
		if err := c.checkCommitted(m); err != nil {
			return err
		}

		c.election.candidacy.recordResponse(m)
		if !c.filterForFileTransfer(now, m) || !c.filterForSpace(now, m) || c.election.ignores(m) {
			continue
		}

		// Raft would ignore this message if an unapplied entry changes the membership, so it waits
		// for actWhenIdle.
		if m.GetType() == pb.MsgTimeoutNow && c.node.BasicStatus().GetCommit() > uint64(c.applied) {
			c.timeoutNow = m
			continue
		}

		c.includeSelf(m)
		c.recordMessage(now, m)
		c.recordReport(m)
		c.recordForDoubt(m)
		c.retrySplitVote(now, m)

		// The vote of a replica that may have lost entries does not always count at once.
		steps := []*pb.Message{m}
		if grants(m) {
			steps = c.countGrant(now, m)
		}
		err := c.storage.guard(func() error {
			for _, m := range steps {
				_ = c.node.Step(m) // only local proposals can be rejected
			}
			return nil
		})
		if err = cmp.Or(err, c.abortDeclinedTransfer(m), c.followCommitHint(m)); err != nil {
			return fmt.Errorf("step %s: %w", m.GetType(), err)
		}
	}
	return nil
}

var errCommitPastEnd = errors.New("commit index is past the end of the log")

// outdatedByMove reports whether m is addressed to another replica of this node, or is a response
// from a replica that is not a member. Both are normal during a membership change.
//
// Requests from unknown replicas must reach Raft, since this replica's membership may be stale. A
// removed replica still disturbs nobody: it lacks committed entries, and so wins no pre-vote.
//
// The leader's spaceNote counts as a request, although it has the type of a response. A follower
// with a full disk may lack the entry that added its leader, and catches up only after such a note.
func (c *Core) outdatedByMove(m *pb.Message) bool {
	if m.GetTo() != uint64(c.id) && nodeOf(m.GetTo()) == nodeOf(uint64(c.id)) {
		return true
	}
	if _, isNote := parseSpaceNote(m); isNote && m.GetFrom() == uint64(c.leader) {
		return false
	}
	return raft.IsResponseMsg(m.GetType()) && c.followers.peer(m.GetFrom()) == nil
}

// validReplica reports whether id has a possible node ID, unlike Raft's own special IDs.
func validReplica(id uint64) bool { return nodeOf(id) > 0 && nodeOf(id) <= math.MaxInt32 }

// warnInterval is the minimum time between log lines about dropped messages.
const warnInterval = time.Minute

func (c *Core) warnDropped(now time.Time, m *pb.Message, reason error) {
	if suppressed, ok := c.droppedLog.Allow(now); ok {
		c.logger.Warn("dropped invalid Raft message", "type", m.GetType().String(),
			"from", nodeOf(m.GetFrom()), "term", m.GetTerm(), "reason", reason, "suppressed", suppressed)
	}
}

// validate returns why m must not be stepped, or nil.
func (c *Core) validate(m *pb.Message) error {
	switch {
	case m.GetTo() != uint64(c.id):
		return fmt.Errorf("addressed to replica %x", m.GetTo())
	case !validReplica(m.GetFrom()) || nodeOf(m.GetFrom()) == nodeOf(uint64(c.id)):
		return fmt.Errorf("sender is not a replica on another node")
	case m.GetTerm() == 0 || m.GetTerm() >= math.MaxInt32:
		return fmt.Errorf("term out of range")
	}

	switch m.GetType() {
	case pb.MsgVote, pb.MsgPreVote:
		return c.checkCandidate(m)
	case pb.MsgVoteResp, pb.MsgPreVoteResp, pb.MsgTimeoutNow:
		return nil
	case pb.MsgHeartbeat:
		if m.GetTerm() >= uint64(c.term) && m.GetCommit() > uint64(c.lastIndex) {
			return fmt.Errorf("%w: %d, but the log ends at %d", errCommitPastEnd, m.GetCommit(), c.lastIndex)
		}
		return nil
	case pb.MsgHeartbeatResp:
		if m.GetTerm() >= uint64(c.term) && !c.validHeartbeatContext(m) {
			return fmt.Errorf("heartbeat response for an unknown read round")
		}
		return nil
	case pb.MsgAppResp:
		if m.GetTerm() >= uint64(c.term) && !m.GetReject() && m.GetIndex() > uint64(c.lastIndex) {
			return fmt.Errorf("acknowledged index %d is past the end of the log at %d", m.GetIndex(), c.lastIndex)
		}
		return nil
	case pb.MsgApp:
		if catchup.IsFilePart(m) {
			return nil
		}
		return validateEntries(m)
	case pb.MsgSnap:
		return c.validateSnapshot(m.GetSnapshot())
	default:
		return fmt.Errorf("unexpected message type")
	}
}

// validateEntries checks that the entries of a MsgApp are consecutive and can be written to a log.
func validateEntries(m *pb.Message) error {
	index := m.GetIndex()
	term := m.GetLogTerm()
	next := batch.Offset(-1) // unknown until the first batch

	for _, e := range m.GetEntries() {
		if e == nil || e.GetIndex() != index+1 || e.GetTerm() < term || e.GetTerm() > m.GetTerm() {
			return fmt.Errorf("entry %d of term %d follows entry %d of term %d", e.GetIndex(), e.GetTerm(), index, term)
		}
		if err := raftlog.CheckEntry(e, term); err != nil {
			return err
		}
		index = e.GetIndex()
		term = e.GetTerm()

		if raftlog.KindOf(e) != seglog.KindBatch {
			continue
		}

		data := e.GetData()
		h, ok := batch.ParseHeader(data)
		switch {
		case !ok || h.Size != len(data) || h.BaseOffset < 0 || h.LastOffsetDelta < 0 || uint64(h.Term) != term:
			return fmt.Errorf("entry %d is neither a command nor a batch of its term", index)
		case h.Count < 1 || h.Count-1 > h.LastOffsetDelta:
			return fmt.Errorf("entry %d has %d records for the offsets %d to %d",
				index, h.Count, h.BaseOffset, h.LastOffset())
		case next >= 0 && h.BaseOffset != next:
			return fmt.Errorf("entry %d has offset %d, but the previous batch ends at %d", index, h.BaseOffset, next)
		}
		next = h.NextOffset()
	}
	return nil
}

// validateSnapshot checks that s holds an intact snapshot of this Raft group that matches its
// index, term and membership.
func (c *Core) validateSnapshot(s *pb.Snapshot) error {
	b, err := c.decodeSnapshot(s)
	if err != nil {
		return err
	}
	if !b.Members.Equal(snapshot.MembersOf(s.GetMetadata().GetConfState())) {
		return fmt.Errorf("membership of the snapshot at index %d does not match its metadata", b.Index)
	}
	if err := cmp.Or(b.Members.Check(), raftlog.CheckManifest(b)); err != nil {
		return err
	}
	_, err = c.sm.ParseSnapshot(b)
	return err
}

// decodeSnapshot decodes the snapshot in s. The result's body aliases s.
func (c *Core) decodeSnapshot(s *pb.Snapshot) (snapshot.Snapshot, error) {
	b, err := snapshot.Decode("received", s.GetData(), c.log.Schema())
	if err != nil {
		return b, err
	}

	template := c.pendingSnapshots.template
	meta := s.GetMetadata()
	if b.Cluster != template.Cluster || b.Group != template.Group {
		return b, fmt.Errorf("snapshot belongs to group %d of cluster %x", b.Group, b.Cluster)
	}
	if b.Index != raftid.Index(meta.GetIndex()) || uint64(b.Term) != meta.GetTerm() {
		return b, fmt.Errorf("snapshot metadata (index %d, term %d) does not match its content (index %d, term %d)",
			meta.GetIndex(), meta.GetTerm(), b.Index, b.Term)
	}
	return b, nil
}

// ErrContradicted takes a replica offline whose leader was elected without entries that the replica
// knows to be committed. That takes a voter which has lost them unnoticed, as one on a restored
// data directory has. Raft would acknowledge the leader's entries without storing them, and only an
// operator can choose between the two histories.
var ErrContradicted = errors.New("leader's log contradicts committed entries")

// checkCommitted fails if a valid message shows that the leader has replaced an entry that is both
// committed and stored here.
func (c *Core) checkCommitted(m *pb.Message) error {
	committed := uint64(max(c.applied, c.log.CommitAtOpen()))
	if m.GetType() != pb.MsgApp || m.GetIndex() > committed || m.GetTerm() < uint64(c.term) || catchup.IsFilePart(m) {
		return nil
	}

	// Logs that agree on an entry agree on all before it, so it is enough to compare the last
	// committed entry that the message covers.
	index := m.GetIndex()
	term := m.GetLogTerm()
	if overlap := min(uint64(len(m.GetEntries())), committed-index); overlap > 0 {
		index += overlap
		term = m.GetEntries()[overlap-1].GetTerm()
	}
	own := uint64(c.appliedTerm)
	if index != uint64(c.applied) {
		own, _ = c.log.Term(index) // 0 if the entry is deleted or unreadable
	}

	if own != term && own != 0 && term != 0 {
		return fmt.Errorf("%w: entry %d has term %d here and %d on node %d; was a node restored from a copy? "+
			"To keep the records here, stop that node and node %[5]d, restart this one, "+
			"and give those two as --lost to `oncemq cluster recover`; "+
			"to keep the leader's, give that node and this one",
			ErrContradicted, index, own, term, nodeOf(m.GetFrom()))
	}
	return nil
}

// recordCommit has the last applied index written to the state file, so that checkCommitted
// protects those entries after a restart too. The only member has no leader to contradict it. Its
// recorded index stays at the last membership entry, which proves to accept-loss that it has
// remained alone.
func (l *Loop[S]) recordCommit() {
	if c := l.core; c.applied > l.recordedCommit && !c.members.alone(c.id) && l.writer.SetCommit(c.applied) {
		l.recordedCommit = c.applied
	}
}
