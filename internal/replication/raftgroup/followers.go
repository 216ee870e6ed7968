package raftgroup

import (
	"math"
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"

	"github.com/oncemq/oncemq/internal/storage/seglog"
)

const (
	// lagMaxDefault is replica.lag.time.max.ms where Settings do not say.
	defaultMaxLag = 30 * time.Second
	// feedMax is how long segments are kept for a voter whose log does not grow.
	catchUpTimeout = 10 * time.Minute
	// An append is not sent again before a way of carryRate bytes a second has had the time to carry it, and repeatAfter more.
	minLinkRate = 1 << 20
	resendDelay = 100 * time.Millisecond
	// everything is an index that no log reaches.
	MaxIndex = seglog.Index(math.MaxUint64)
)

// noTime is a moment that never comes.
var noTime time.Time

// followers is what a leader knows of the others' logs.
type followers struct {
	maxLag    time.Duration
	minInSync int

	// flushed is the end of this leader's log on its disk, enough the last entry that is on as many replicas as
	// min.insync.replicas asks for: everything, when the majority that commits an entry is enough.
	flushed, minISRIndex seglog.Index
	// inSync are the replicas in sync, ascending. It is never changed in place.
	isr []seglog.ReplicaID

	peers           []peerProgress // of the voters, ascending, this one included
	lastIndexAtTick seglog.Index   // of this log at the last tick
	match           []seglog.Index
}

// peerLog is what a leader knows of one voter.
type peerProgress struct {
	id   uint64
	next seglog.Index // the first entry that it may still have to be sent
	// level is when it had all that the log held one tick before, active when it was level or its log has grown; zero: never.
	caughtUpAt, activeAt time.Time
	// seen is when it had answered lately; zero: never.
	seenAt time.Time
	match  seglog.Index
	// gone: its process is, and nothing was heard of it since.
	down bool
	// sent is the append with entries that was sent last, and not reported as dropped.
	sent sentAppend
}

// sentAppend is one append that was sent: of what term, behind which entry, and until when it may be on its way.
type sentAppend struct {
	term, index uint64
	until       time.Time
}

func newFollowers(id seglog.ReplicaID, voters []uint64) followers {
	f := followers{maxLag: defaultMaxLag, isr: []seglog.ReplicaID{id}}
	f.setVoters(voters)
	return f
}

// demand sets what is asked of the replicas in sync. On how many an entry is has to be measured then.
func (f *followers) configure(minInSync int, lagMax time.Duration) {
	f.minInSync, f.minISRIndex = minInSync, 0
	if lagMax > 0 {
		f.maxLag = lagMax
	}
	if f.majoritySuffices() {
		f.minISRIndex = MaxIndex
	}
}

// of says who votes.
func (f *followers) setVoters(voters []uint64) {
	f.peers = nil
	for _, v := range voters {
		f.peers = append(f.peers, peerProgress{id: v})
	}
	f.reset()
}

// begin forgets what was known when this replica led before.
func (f *followers) reset() {
	f.flushed, f.lastIndexAtTick = 0, 0
	f.configure(f.minInSync, f.maxLag)
	for i := range f.peers {
		f.peers[i] = peerProgress{id: f.peers[i].id}
	}
}

// majority reports whether min.insync.replicas asks for no more than what commits an entry.
func (f *followers) majoritySuffices() bool {
	return len(f.peers) <= 1 || f.minInSync <= len(f.peers)/2+1
}

// peer returns what is known of a voter, nil of a stranger.
func (f *followers) peer(id uint64) *peerProgress {
	at := slices.IndexFunc(f.peers, func(v peerProgress) bool { return v.id == id })
	if at < 0 {
		return nil
	}
	return &f.peers[at]
}

// heard says that a voter's process, or the next one, is there. What it was sent before that is not on its way any more: its node may
// have been there sooner. Nor is what one has lost that Raft took for level, and that misses something.
func (c *Core) recordMessage(m *pb.Message) {
	v := c.followers.peer(m.GetFrom())
	if v == nil {
		return
	}
	if v.down {
		v.down, v.sent = false, sentAppend{}
	}
	if m.GetType() != pb.MsgAppResp || !m.GetReject() {
		return
	}
	c.node.WithProgress(func(id uint64, _ raft.ProgressType, p tracker.Progress) {
		if id == v.id && p.State == tracker.StateReplicate {
			v.sent = sentAppend{}
		}
	})
}

// unreachable says that messages to a voter were dropped.
func (c *Core) unreachable(voter uint64) {
	if v := c.followers.peer(voter); v != nil {
		v.sent = sentAppend{}
	}
	c.node.ReportUnreachable(voter)
}

// repeated reports whether an append is one that is on its way already, and so not to be sent. As long as Raft does not know where
// a follower's log ends it sends the same entries with each answer to a heartbeat, and each confirmed read asks for one: over
// a slow way a follower that catches up would be sent the same megabyte many times. What was lost without a word is sent again
// later; to drop a message is always allowed.
func (c *Core) isDuplicateAppend(now time.Time, m *pb.Message) bool {
	if m.GetType() != pb.MsgApp || len(m.GetEntries()) == 0 {
		return false
	}
	v := c.followers.peer(m.GetTo())
	if v == nil {
		return false
	}
	if s := v.sent; s.term == m.GetTerm() && s.index == m.GetIndex() && now.Before(s.until) {
		return true
	}
	bytes := 0
	for _, e := range m.GetEntries() {
		bytes += len(e.GetData())
	}
	v.sent = sentAppend{m.GetTerm(), m.GetIndex(), now.Add(resendDelay + time.Duration(bytes)*time.Second/minLinkRate)}
	return false
}

// measure learns from Raft how far the followers' logs are on disk.
func (c *Core) updateMatch() {
	if !c.MultiVoter() || c.termStart == 0 {
		return
	}
	f := &c.followers
	f.match = f.match[:0]
	c.node.WithProgress(func(id uint64, _ raft.ProgressType, p tracker.Progress) {
		match := seglog.Index(p.Match)
		if id == uint64(c.id) {
			if match < c.termStart {
				match = 0 // what Raft takes for granted when it is elected, and may not be on the disk yet
			}
			f.flushed = match
		}
		f.match = append(f.match, match)
	})
	if !f.majoritySuffices() {
		slices.Sort(f.match)
		f.minISRIndex = f.match[max(len(f.match)-f.minInSync, 0)]
	}
	c.sm.Replicated()
}

// look finds out who is in sync: at each tick, when this leader begins to serve, and before a batch is refused for want of
// replicas.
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
		v.next = seglog.Index(p.Match) + 1
		if p.State == tracker.StateSnapshot {
			v.next = seglog.Index(p.Next)
		}
		own := id == uint64(c.id)
		if p.RecentActive && !v.down {
			v.seenAt = now
		}
		if own || p.RecentActive && !v.down && p.State == tracker.StateReplicate && seglog.Index(p.Match) >= max(f.lastIndexAtTick, c.termStart) {
			v.caughtUpAt, v.activeAt = now, now
		}
		if grown := seglog.Index(p.Match) > v.match; grown || v.activeAt.IsZero() { // at first it has until feedMax
			v.match, v.activeAt = seglog.Index(p.Match), now
		}
	})
	var inSync []seglog.ReplicaID
	for _, v := range f.peers {
		if !v.caughtUpAt.IsZero() && now.Sub(v.caughtUpAt) <= f.maxLag {
			inSync = append(inSync, seglog.ReplicaID(v.id))
		}
	}
	if !slices.Equal(inSync, f.isr) {
		f.isr = inSync
	}
}

// needed is the first entry that a follower is still to be fed: those from it on are not removed.
func (c *Core) firstNeededIndex(now time.Time) seglog.Index {
	switch {
	case c.termStart == 0:
		return MaxIndex
	case !c.CaughtUp():
		return 0 // what the others have is not known yet
	}
	first := MaxIndex
	for _, v := range c.followers.peers {
		if v.id != uint64(c.id) && now.Sub(v.activeAt) < catchUpTimeout {
			first = min(first, v.next)
		}
	}
	return first
}

// voter returns the replica of a node in this group, 0 when it has none.
func (c *Core) voter(node uint32) uint64 {
	for _, v := range c.voters {
		if nodeOf(v) == node {
			return v
		}
	}
	return 0
}

func nodeOf(replica uint64) uint32 { return uint32(replica >> 32) }
