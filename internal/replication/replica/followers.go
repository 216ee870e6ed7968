package replica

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
	lagMaxDefault = 30 * time.Second
	// feedMax is how long segments are kept for a voter whose log does not grow.
	feedMax = 10 * time.Minute
	// An append is not sent again before a way of carryRate bytes a second has had the time to carry it, and repeatAfter more.
	carryRate   = 1 << 20
	repeatAfter = 100 * time.Millisecond
	// everything is an index that no log reaches.
	everything = seglog.Index(math.MaxUint64)
)

// noTime is a moment that never comes.
var noTime time.Time

// followers is what a leader knows of the others' logs.
type followers struct {
	lagMax    time.Duration
	minInSync int

	// flushed is the end of this leader's log on its disk, enough the last entry that is on as many replicas as
	// min.insync.replicas asks for: everything, when the majority that commits an entry is enough.
	flushed, enough seglog.Index
	// inSync are the replicas in sync, ascending. It is never changed in place.
	inSync []seglog.ReplicaID

	peers []peerLog    // of the voters, ascending, this one included
	end   seglog.Index // of this log at the last tick
	match []seglog.Index
}

// peerLog is what a leader knows of one voter.
type peerLog struct {
	id   uint64
	next seglog.Index // the first entry that it may still have to be sent
	// level is when it had all that the log held one tick before, active when it was level or its log has grown; zero: never.
	level, active time.Time
	// seen is when it had answered lately; zero: never.
	seen  time.Time
	match seglog.Index
	// gone: its process is, and nothing was heard of it since.
	gone bool
	// sent is the append with entries that was sent last, and not reported as dropped.
	sent sentAppend
}

// sentAppend is one append that was sent: of what term, behind which entry, and until when it may be on its way.
type sentAppend struct {
	term, index uint64
	until       time.Time
}

func newFollowers(id seglog.ReplicaID, voters []uint64) followers {
	f := followers{lagMax: lagMaxDefault, inSync: []seglog.ReplicaID{id}}
	f.of(voters)
	return f
}

// demand sets what is asked of the replicas in sync. On how many an entry is has to be measured then.
func (f *followers) demand(minInSync int, lagMax time.Duration) {
	f.minInSync, f.enough = minInSync, 0
	if lagMax > 0 {
		f.lagMax = lagMax
	}
	if f.majority() {
		f.enough = everything
	}
}

// of says who votes.
func (f *followers) of(voters []uint64) {
	f.peers = nil
	for _, v := range voters {
		f.peers = append(f.peers, peerLog{id: v})
	}
	f.begin()
}

// begin forgets what was known when this replica led before.
func (f *followers) begin() {
	f.flushed, f.end = 0, 0
	f.demand(f.minInSync, f.lagMax)
	for i := range f.peers {
		f.peers[i] = peerLog{id: f.peers[i].id}
	}
}

// majority reports whether min.insync.replicas asks for no more than what commits an entry.
func (f *followers) majority() bool { return len(f.peers) <= 1 || f.minInSync <= len(f.peers)/2+1 }

// peer returns what is known of a voter, nil of a stranger.
func (f *followers) peer(id uint64) *peerLog {
	at := slices.IndexFunc(f.peers, func(v peerLog) bool { return v.id == id })
	if at < 0 {
		return nil
	}
	return &f.peers[at]
}

// heard says that a voter's process, or the next one, is there. What it was sent before that is not on its way any more: its node may
// have been there sooner. Nor is what one has lost that Raft took for level, and that misses something.
func (c *core) heard(m *pb.Message) {
	v := c.followers.peer(m.GetFrom())
	if v == nil {
		return
	}
	if v.gone {
		v.gone, v.sent = false, sentAppend{}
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
func (c *core) unreachable(voter uint64) {
	if v := c.followers.peer(voter); v != nil {
		v.sent = sentAppend{}
	}
	c.node.ReportUnreachable(voter)
}

// repeated reports whether an append is one that is on its way already, and so not to be sent. As long as Raft does not know where
// a follower's log ends it sends the same entries with each answer to a heartbeat, and each confirmed read asks for one: over
// a slow way a follower that catches up would be sent the same megabyte many times. What was lost without a word is sent again
// later; to drop a message is always allowed.
func (c *core) repeated(now time.Time, m *pb.Message) bool {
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
	v.sent = sentAppend{m.GetTerm(), m.GetIndex(), now.Add(repeatAfter + time.Duration(bytes)*time.Second/carryRate)}
	return false
}

// measure learns from Raft how far the followers' logs are on disk.
func (c *core) measure() {
	if !c.several() || c.firstOwn == 0 {
		return
	}
	f := &c.followers
	f.match = f.match[:0]
	c.node.WithProgress(func(id uint64, _ raft.ProgressType, p tracker.Progress) {
		match := seglog.Index(p.Match)
		if id == uint64(c.id) {
			if match < c.firstOwn {
				match = 0 // what Raft takes for granted when it is elected, and may not be on the disk yet
			}
			f.flushed = match
		}
		f.match = append(f.match, match)
	})
	if !f.majority() {
		slices.Sort(f.match)
		f.enough = f.match[max(len(f.match)-f.minInSync, 0)]
	}
	c.m.replicated()
}

// look finds out who is in sync: at each tick, when this leader begins to serve, and before a batch is refused for want of
// replicas.
func (c *core) look(now time.Time) {
	if c.firstOwn == 0 {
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
		if p.RecentActive && !v.gone {
			v.seen = now
		}
		if own || p.RecentActive && !v.gone && p.State == tracker.StateReplicate && seglog.Index(p.Match) >= max(f.end, c.firstOwn) {
			v.level, v.active = now, now
		}
		if grown := seglog.Index(p.Match) > v.match; grown || v.active.IsZero() { // at first it has until feedMax
			v.match, v.active = seglog.Index(p.Match), now
		}
	})
	var inSync []seglog.ReplicaID
	for _, v := range f.peers {
		if !v.level.IsZero() && now.Sub(v.level) <= f.lagMax {
			inSync = append(inSync, seglog.ReplicaID(v.id))
		}
	}
	if !slices.Equal(inSync, f.inSync) {
		f.inSync = inSync
	}
}

// needed is the first entry that a follower is still to be fed: those from it on are not removed.
func (c *core) needed(now time.Time) seglog.Index {
	switch {
	case c.firstOwn == 0:
		return everything
	case !c.served():
		return 0 // what the others have is not known yet
	}
	first := everything
	for _, v := range c.followers.peers {
		if v.id != uint64(c.id) && now.Sub(v.active) < feedMax {
			first = min(first, v.next)
		}
	}
	return first
}

// voter returns the replica of a node in this group, 0 when it has none.
func (c *core) voter(node uint32) uint64 {
	for _, v := range c.voters {
		if nodeOf(v) == node {
			return v
		}
	}
	return 0
}

func nodeOf(replica uint64) uint32 { return uint32(replica >> 32) }
