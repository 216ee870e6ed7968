package raftgroup

import (
	"fmt"
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/statefile"
)

// Raft assumes that a voter still has every entry that it has acknowledged. Suppose that A and B
// have committed entry 9, C ends at 8, and A's disk then loses entry 9. A's vote would elect C,
// which would overwrite the last copy, on B. So a replica in doubt (statefile.Doubt) votes by
// stricter rules, until it has caught up with a leader:
//
//   - If it knows which entry it has lost, it ignores the candidates that lack that entry, and wins no
//     election itself.
//   - After a power loss it cannot know, and marks its votes. A candidate counts marked votes, or any
//     while it is in doubt itself, only if all voters have voted for it. It then has the longest log.
//     In the example B rejects C, and B wins.
//
// A voter that is gone for good would block the second rule forever, and nothing tells it from one
// that is slow to boot. So a candidate waits for the missing voters only for doubtfulVoteWait, and
// starts over whenever a voter rejects it or its majority falls silent.

const (
	// doubtfulVoteWait is how long a candidate that needs a doubtful vote waits for all voters.
	doubtfulVoteWait = 20 * time.Second
	// grantLifetime is how long a grant shows that its voter is present. It spans several
	// campaigns.
	grantLifetime = 10 * time.Second
)

const metadataGroup raftid.Group = 0

// unprovenVote is the context of a vote or pre-vote from a replica that is
// statefile.Doubt.Unproven. Raft ignores it.
const unprovenVote = "unproven"

// doubt is a replica's statefile.Doubt, and what ends it.
type doubt struct {
	statefile.Doubt
	recorded statefile.Doubt // as last passed to the log writer
	// completeIn is the term of a leader whose last message has shown that the log has all that
	// this replica has acknowledged to it, or 0.
	completeIn batch.Term
}

// ballot collects the votes, or the pre-votes, that a candidate gets for one term.
type ballot struct {
	kind   pb.MessageType
	term   uint64
	voters []uint64      // that have granted it
	held   []*pb.Message // the grants that Raft has not seen
}

// LostEntries reports whether the log lacks entries that this replica has acknowledged, as a
// leader's heartbeats have shown. That leader never sends them again.
func (c *Core) LostEntries() bool { return c.doubt.Missing > c.lastIndex }

// inDoubt reports whether the replica cannot prove that it has all that it has acknowledged.
func (c *Core) inDoubt() bool { return c.doubt.Unproven || c.LostEntries() }

// recordMissing handles a heartbeat whose commit index is past the end of the log. A leader sends
// no higher one than the follower has acknowledged.
//
// Only the leader of a later term sends the entries again. A partition's replica is rebuilt
// instead, but that of the metadata group cannot be, so it responds with a term that makes the
// leader step down.
func (c *Core) recordMissing(heartbeat *pb.Message) {
	d := &c.doubt
	d.Missing, d.Term, d.completeIn = max(d.Missing, raftid.Index(heartbeat.GetCommit())), batch.Term(heartbeat.GetTerm()), 0
	if c.group() == metadataGroup {
		c.out = append(c.out, &pb.Message{
			Type: pb.MsgAppResp.Enum(), From: new(uint64(c.id)), To: new(heartbeat.GetFrom()), Term: new(heartbeat.GetTerm() + 1),
		})
	}
}

// recordForDoubt notes a valid message that shows no loss, since a leader appends behind all that
// the follower has acknowledged. It also notes a rejected pre-vote: that voter is not absent, and
// may have a longer log.
func (c *Core) recordForDoubt(m *pb.Message) {
	if m.GetType() == pb.MsgPreVoteResp && m.GetReject() {
		c.election.waitingSince = noTime
	}
	appends := m.GetType() == pb.MsgApp && m.GetIndex() > 0 && m.GetIndex() <= uint64(c.lastIndex)
	if (appends || m.GetType() == pb.MsgHeartbeat) && m.GetTerm() >= uint64(c.term) {
		c.doubt.completeIn = batch.Term(m.GetTerm())
	}
}

// updateDoubt ends the doubt of a replica that has caught up, and reports whether the doubt must be
// recorded. An applied entry of the current term follows all that earlier leaders have committed.
func (c *Core) updateDoubt() (changed bool) {
	d := &c.doubt
	if d.Doubt != (statefile.Doubt{}) && c.appliedTerm == c.term && (c.termStart > 0 || d.completeIn == c.term) {
		d.Doubt = statefile.Doubt{}
	}
	changed, d.recorded = d.Doubt != d.recorded, d.Doubt
	return changed
}

// checkCandidate rejects a request for a vote or pre-vote if the candidate may lack an entry that
// this replica has lost.
func (c *Core) checkCandidate(m *pb.Message) error {
	term, missing := uint64(c.doubt.Term), uint64(c.doubt.Missing)
	if c.LostEntries() && (m.GetLogTerm() < term || m.GetLogTerm() == term && m.GetIndex() < missing) {
		return fmt.Errorf("the candidate lacks committed entry %d, which this replica has lost; start a node that has it, "+
			"or give it up with `oncemq cluster recover`", missing)
	}
	return nil
}

func grants(m *pb.Message) bool {
	return (m.GetType() == pb.MsgVoteResp || m.GetType() == pb.MsgPreVoteResp) && !m.GetReject()
}

// markUnprovenVote marks an outgoing vote or pre-vote of a replica that cannot prove its log.
func (c *Core) markUnprovenVote(m *pb.Message) {
	if c.doubt.Unproven && grants(m) {
		m.Context = []byte(unprovenVote)
	}
}

// countGrant takes another replica's vote or pre-vote, and returns those that Raft may count now.
func (c *Core) countGrant(now time.Time, m *pb.Message) []*pb.Message {
	e, status := &c.election, c.node.BasicStatus()
	state, term := raft.StateCandidate, status.GetTerm()
	if m.GetType() == pb.MsgPreVoteResp {
		state, term = raft.StatePreCandidate, term+1
	}
	if status.RaftState != state || m.GetTerm() != term || c.LostEntries() {
		return nil
	}
	if e.ballot.kind != m.GetType() || e.ballot.term != term {
		e.ballot = ballot{kind: m.GetType(), term: term, voters: []uint64{uint64(c.id)}}
	}
	c.renewGrant(now, m)
	b := &e.ballot
	if !slices.Contains(b.voters, m.GetFrom()) {
		b.voters = append(b.voters, m.GetFrom())
	}
	var counted []*pb.Message
	b.held = slices.DeleteFunc(b.held, func(old *pb.Message) bool { return old.GetFrom() == m.GetFrom() })
	if c.doubt.Unproven || string(m.GetContext()) == unprovenVote {
		b.held = append(b.held, m)
	} else {
		counted = append(counted, m)
	}
	if len(b.held) > 0 && c.countsDoubtfulVotes(now) {
		counted, b.held = append(counted, b.held...), nil
	}
	return counted
}

// renewGrant notes the time of a grant. Before a pre-vote it drops the expired grants, and restarts
// the wait unless the rest are a majority. A vote drops nothing, because it follows a round of
// pre-votes and may take any time to store.
func (c *Core) renewGrant(now time.Time, m *pb.Message) {
	e, b := &c.election, &c.election.ballot
	if m.GetType() == pb.MsgPreVoteResp {
		present := func(id uint64) bool { return id == uint64(c.id) || now.Sub(e.grantedAt[id]) < grantLifetime }
		b.voters = slices.DeleteFunc(b.voters, func(id uint64) bool { return !present(id) })
		b.held = slices.DeleteFunc(b.held, func(old *pb.Message) bool { return !present(old.GetFrom()) })
		if !c.members.quorum(present) {
			e.waitingSince = noTime
		}
	}
	if e.grantedAt == nil {
		e.grantedAt = map[uint64]time.Time{}
	}
	e.grantedAt[m.GetFrom()] = now
}

// countsDoubtfulVotes reports whether all voters have granted the ballot, or a majority has waited
// long enough for the others.
func (c *Core) countsDoubtfulVotes(now time.Time) bool {
	e := &c.election
	granted := func(id uint64) bool { return slices.Contains(e.ballot.voters, id) }
	absent := slices.DeleteFunc(slices.Clone(c.voters), granted)
	switch {
	case len(absent) == 0:
		return true
	case !c.members.quorum(granted):
		return false
	case e.waitingSince.IsZero():
		e.waitingSince = now
	case now.Sub(e.waitingSince) >= doubtfulVoteWait/2 && c.conditions()&MetadataStale != 0:
		// A running node may learn of its replica only from a metadata leader, which takes as long
		// to elect. The second half of the wait is for that replica.
		e.waitingSince = now.Add(-doubtfulVoteWait / 2)
	case now.Sub(e.waitingSince) >= doubtfulVoteWait:
		return true
	case now.Sub(e.waitingSince) >= absentVoterTime && !e.waitLogged:
		e.waitLogged = true
		c.logger.Warn("election waits for all voters, because a replica may have lost entries in a power loss",
			"absent", nodesOf(replicaIDs(absent)), "max_wait", doubtfulVoteWait)
	}
	return false
}
