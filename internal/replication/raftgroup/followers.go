package raftgroup

import (
	"context"
	"math"
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/replication/catchup"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

const (
	// defaultMaxLag is the default of replica.lag.time.max.ms.
	defaultMaxLag = 30 * time.Second
	// MaxIndex is an index that no log reaches.
	MaxIndex = raftid.Index(math.MaxUint64)
)

// noTime marks a time as unset.
var noTime time.Time

// followers is a leader's view of the members' logs.
type followers struct {
	window    int // the bytes that Raft keeps in flight to each
	maxLag    time.Duration
	minInSync int

	// flushed is the last entry that this leader has fsynced. minISRIndex is the last entry on
	// min.insync.replicas replicas, or MaxIndex if a majority suffices.
	flushed, minISRIndex raftid.Index
	// isr holds the in-sync replicas in ascending order. It is never modified in place.
	isr []raftid.Replica

	// voters and outgoing are the sizes of the two voter sets.
	voters, outgoing int

	peers           []peerProgress // all members including this one, ascending
	lastIndexAtTick raftid.Index   // end of this log at the last tick
	match           []raftid.Index
	electedAt       time.Time
}

// peerProgress is a leader's view of one member. A zero time means never.
type peerProgress struct {
	catchup.Follower
	role
	// caughtUpAt is when the voter last had everything that the log held one tick earlier.
	caughtUpAt time.Time
	// seenAt is when Raft last considered the voter recently active.
	seenAt  time.Time
	match   raftid.Index
	commits sentCommits
}

// role is a member's place in the configuration.
type role struct {
	// staying is set for a voter that is not just outgoing. Only those count for
	// min.insync.replicas, and are offered the leadership.
	staying bool
	// replaced is set for an outgoing voter whose node has a staying one, and so runs it no more.
	replaced bool
}

// configure sets the ISR requirements. updateMatch must then recompute minISRIndex.
func (f *followers) configure(minInSync int, lagMax time.Duration) {
	f.minInSync = minInSync
	f.minISRIndex = 0
	if lagMax > 0 {
		f.maxLag = lagMax
	}
	if f.majoritySuffices() {
		f.minISRIndex = MaxIndex
	}
}

// updatePeers adapts the followers to a new membership. Those that remain keep their progress.
func (c *Core) updatePeers() {
	f := &c.followers
	m := c.members
	ids := slices.Compact(slices.Sorted(slices.Values(slices.Concat(m.Voters, m.Outgoing, m.Learners))))

	peers := make([]peerProgress, len(ids))
	for i, id := range ids {
		v := &peers[i]
		if old := f.peer(uint64(id)); old != nil {
			*v = *old
		} else {
			v.ID = uint64(id)
			c.catchUp.FallBehind(&v.Follower)
		}

		v.Learner = !m.Votes(id)
		v.role = role{staying: slices.Contains(m.Voters, id)}
		sharesNode := func(other raftid.Replica) bool { return sameNode(id, other) }
		v.replaced = !v.staying && slices.ContainsFunc(m.Voters, sharesNode)
	}

	for i := range f.peers {
		if v := &f.peers[i]; !m.Contains(raftid.Replica(v.ID)) {
			c.catchUp.End(c.now, &v.Follower)
		}
	}

	f.peers = peers
	f.voters = len(m.Voters)
	f.outgoing = len(m.Outgoing)
	f.configure(f.minInSync, f.maxLag)
}

// reset discards the progress recorded in an earlier term.
func (f *followers) reset() {
	f.flushed = 0
	f.lastIndexAtTick = 0
	f.isr = nil
	f.configure(f.minInSync, f.maxLag)

	for i := range f.peers {
		v := &f.peers[i]
		*v = peerProgress{Follower: catchup.Follower{ID: v.ID, Learner: v.Learner}, role: v.role}
	}
}

// majoritySuffices reports whether every committed entry satisfies min.insync.replicas. The entries
// up to the start of a joint configuration were committed by the outgoing voters alone.
func (f *followers) majoritySuffices() bool {
	suffices := func(voters int) bool { return voters <= 1 || f.minInSync <= voters/2+1 }
	return suffices(f.voters) && suffices(f.outgoing)
}

// peer returns a member's progress, or nil if id is not a member.
func (f *followers) peer(id uint64) *peerProgress {
	at := slices.IndexFunc(f.peers, func(v peerProgress) bool { return v.ID == id })
	if at < 0 {
		return nil
	}
	return &f.peers[at]
}

// recordMessage updates what is known about the member that has sent m.
func (c *Core) recordMessage(now time.Time, m *pb.Message) {
	v := c.followers.peer(m.GetFrom())
	if v == nil {
		return
	}

	// A member that returns after a silence may lack many entries, which catch-up has to read.
	if !v.Responsive(now) && (v.Down || now.Sub(c.followers.electedAt) > catchup.MaxSilence) {
		c.catchUp.FallBehind(&v.Follower)
	}

	// An append that was sent while the member was down is not in flight, since its node may have
	// been up before the replica.
	if v.Down {
		v.Down = false
		v.ForgetSent()
	}
	v.HeardAt = now

	if m.GetType() != pb.MsgAppResp {
		return
	}
	if c.termStart > 0 && m.GetTerm() == uint64(c.term) {
		c.catchUp.RecordAppendResponse(now, &v.Follower, m)
	}

	// After a rejection in StateReplicate, Raft's next append must not pass for a duplicate.
	if !m.GetReject() {
		return
	}
	c.node.WithProgress(func(id uint64, _ raft.ProgressType, p tracker.Progress) {
		if id == v.ID && p.State == tracker.StateReplicate {
			v.ForgetSent()
		}
	})
}

// unreachable records that messages to a voter were dropped.
func (c *Core) unreachable(voter uint64) {
	if v := c.followers.peer(voter); v != nil {
		c.catchUp.Unreachable(&v.Follower)
	}
	c.node.ReportUnreachable(voter)
}

// mayReadOnLoop reports whether Raft may read the entries from index from on the loop goroutine:
// for a follower that has lost no message, has not been silent, and keeps up within
// replica.lag.time.max.ms. Those entries were written recently.
func (c *Core) mayReadOnLoop(from raftid.Index) (allowed bool) {
	c.node.WithProgress(func(id uint64, _ raft.ProgressType, p tracker.Progress) {
		// Raft does not say for whom it reads, so this looks at each follower whose next entry is
		// from.
		v := c.followers.peer(id)
		if v == nil || id == uint64(c.id) || raftid.Index(p.Next) != from || v.Behind() || v.Down {
			return
		}

		lag := min(c.now.Sub(v.caughtUpAt), c.now.Sub(v.LiveAt()), c.now.Sub(c.followers.electedAt))
		if from < c.termStart || lag > c.followers.maxLag {
			c.catchUp.FallBehind(&v.Follower)
			return
		}
		allowed = allowed || p.State == tracker.StateReplicate
	})
	return allowed
}

// isDuplicateAppend reports whether m repeats an append that is still in flight and must be
// dropped.
func (c *Core) isDuplicateAppend(now time.Time, m *pb.Message) bool {
	if m.GetType() != pb.MsgApp {
		return false
	}
	v := c.followers.peer(m.GetTo())
	return v != nil && v.IsDuplicateAppend(now, m)
}

// updateMatch reads from Raft how far each voter has fsynced its log.
func (c *Core) updateMatch() {
	if !c.IsReplicated() || c.termStart == 0 {
		return
	}

	f := &c.followers
	f.match = f.match[:0]
	c.node.WithProgress(func(id uint64, _ raft.ProgressType, p tracker.Progress) {
		match := raftid.Index(p.Match)
		if id == uint64(c.id) {
			if match < c.termStart {
				match = 0 // Raft assumes it on election, but it may not be fsynced yet
			}
			f.flushed = match
		}
		if v := f.peer(id); v != nil && v.staying {
			f.match = append(f.match, match)
		}
	})

	// The nth highest match is the last entry that n replicas have.
	if !f.majoritySuffices() {
		slices.Sort(f.match)
		f.minISRIndex = f.match[max(len(f.match)-f.minInSync, 0)]
	}
	c.sm.Replicated()
}

// UpdateISR recomputes the ISR on a leader. The Core calls it on every tick and when the leader
// starts serving. A StateMachine calls it before it rejects a request because the ISR is too small.
func (c *Core) UpdateISR(now time.Time) {
	if c.termStart == 0 {
		return
	}
	f := &c.followers

	c.node.WithProgress(func(id uint64, _ raft.ProgressType, p tracker.Progress) {
		v := f.peer(id)
		if v == nil {
			return
		}

		active := p.RecentActive && !v.Down
		if active {
			v.seenAt = now
		}

		// Under load a follower rarely has the newest entry, so the end at the last tick counts.
		hasLog := raftid.Index(p.Match) >= max(f.lastIndexAtTick, c.termStart)
		if id == uint64(c.id) || active && p.State == tracker.StateReplicate && hasLog {
			v.caughtUpAt = now
		}

		v.match = raftid.Index(p.Match)
		if c.solo.active { // Raft's progress is out of date
			v.match = c.applied
		}
	})

	var inSync []raftid.Replica
	for _, v := range f.peers {
		keepsUp := !v.caughtUpAt.IsZero() && now.Sub(v.caughtUpAt) <= f.maxLag
		if !v.Learner && !v.replaced && keepsUp && c.fullPeer(v.ID) == nil {
			inSync = append(inSync, raftid.Replica(v.ID))
		}
	}
	if !slices.Equal(inSync, f.isr) {
		f.isr = inSync
	}
}

// membersOn returns the members on a node. There are several while one replaces another.
func (c *Core) membersOn(node uint32) (ids []uint64) {
	for i := range c.followers.peers {
		if id := c.followers.peers[i].ID; nodeOf(id) == node {
			ids = append(ids, id)
		}
	}
	return ids
}

// voter returns the ID of a voter on a node, or 0.
func (c *Core) voter(node uint32) uint64 {
	for _, v := range c.voters {
		if nodeOf(v) == node {
			return v
		}
	}
	return 0
}

func nodeOf(replica uint64) uint32 { return uint32(raftid.Replica(replica).Node()) }

// currentLagMax is the lag up to which a follower is current. The ISR allows far more, so that a
// brief stall does not reject writes.
const currentLagMax = time.Second

// CurrentISR returns a set in which bit i is 1 if ISR()[i] is current: its process runs, and at the
// leader's last check it had caught up within a second. A consumer that is sent there will not
// wait.
func (c *Core) CurrentISR() (set uint64) {
	// The leader's own caughtUpAt is the time of its last check.
	own := c.followers.peer(uint64(c.id))
	for i, id := range c.followers.isr {
		v := c.followers.peer(uint64(id))
		if own != nil && v != nil && !v.Down && own.caughtUpAt.Sub(v.caughtUpAt) <= currentLagMax {
			set |= 1 << i
		}
	}
	return set
}

// ReplicaProgress is a leader's view of one member of its Raft group.
type ReplicaProgress struct {
	ID raftid.Replica
	// Learner is false for the voters of both sets of a joint configuration.
	Leader, Learner bool
	// Match is the last entry that the replica is known to have fsynced, or 0.
	Match raftid.Index
	// BytesBehind estimates the size of the leader's stored entries after Match, and of the prefix
	// files that the replica is yet to get.
	BytesBehind int64
	// LastContact is the time of the replica's last message, and LastCaughtUp the last time at
	// which it had the whole log. They are zero if that has not happened in this term.
	LastContact, LastCaughtUp time.Time
}

// Progress implements Member.
func (l *Loop[S]) Progress(ctx context.Context) ([]ReplicaProgress, error) {
	return callLoop(ctx, l, func(now time.Time, done func([]ReplicaProgress, error)) { done(l.core.progress(now)) })
}

func (c *Core) progress(now time.Time) (all []ReplicaProgress, _ error) {
	if c.offline != nil {
		return nil, c.OfflineError()
	}
	if !c.CaughtUp() {
		return nil, ErrNotLeader
	}

	c.UpdateISR(now)
	segments := c.log.Segments().Segments()
	for _, v := range c.followers.peers {
		p := ReplicaProgress{
			ID:           raftid.Replica(v.ID),
			Leader:       v.ID == uint64(c.id),
			Learner:      v.Learner,
			Match:        v.match,
			BytesBehind:  bytesAfter(segments, v.match) + c.catchUp.PrefixBytesBehind(&v.Follower, v.match),
			LastContact:  v.HeardAt,
			LastCaughtUp: v.caughtUpAt,
		}
		if p.Leader {
			p.BytesBehind = 0
			p.LastContact = now
		}
		all = append(all, p)
	}
	return all, nil
}

// bytesAfter estimates the size of the entries after an index without a disk read, as if all
// entries of a segment had the same size.
func bytesAfter(segments []seglog.SegmentInfo, index raftid.Index) (bytes int64) {
	for _, s := range segments {
		if end := s.First + raftid.Index(s.Entries); s.Entries > 0 && end > index+1 {
			bytes += s.Bytes * int64(end-max(s.First, index+1)) / int64(s.Entries)
		}
	}
	return bytes
}
