package raftgroup

import (
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/base/raftid"
)

// maxStandstill is how long a follower may lack entries without making progress before the leader
// turns to a follower with a full disk instead.
const maxStandstill = 3 * time.Second

// fullPeer is a leader's view of a follower with a full disk.
type fullPeer struct {
	id      uint64
	heardAt time.Time // of its latest note
	asked   bool      // that note has no response yet
	sent    spaceNote
	// owed ends the entries that were accepted while min.insync.replicas counted on this follower.
	owed raftid.Index
}

// voterProgress records when a voter last had the whole log or acknowledged more of it.
type voterProgress struct {
	match raftid.Index
	at    time.Time
}

// MajorityFull reports that this leader cannot commit without a follower whose disk is full. It
// should then propose no new batches: that follower would have to write them below its low-water
// mark.
func (c *Core) MajorityFull() bool {
	return c.space.majorityFull && c.space.term == c.term && c.termStart > 0
}

// fullPeer returns the state of a follower that reports a full disk to this leader, or nil.
func (c *Core) fullPeer(id uint64) *fullPeer {
	for i := range c.space.peers {
		if p := &c.space.peers[i]; p.id == id && c.space.term == c.term {
			return p
		}
	}
	return nil
}

func (c *Core) receiveFollowerNote(now time.Time, from uint64, note spaceNote) {
	p := c.fullPeer(from)
	switch {
	case p != nil && note.full:
		p.heardAt, p.asked = now, true
	case p != nil:
		p.heardAt = noTime // the next tick removes it
	case note.full:
		added := fullPeer{id: from, heardAt: now, asked: true}
		if !c.MajoritySuffices() && slices.Contains(c.ISR(), raftid.Replica(from)) {
			added.owed = c.lastIndex
		}
		if len(c.space.peers) == 0 {
			c.space.progress = make(map[uint64]voterProgress)
		}
		c.space.peers = append(c.space.peers, added)
		if c.members.Votes(raftid.Replica(from)) { // a learner's node reports a copy that has to wait
			c.logger.Warn("follower's disk is full; replicating to it only what cannot commit otherwise", "follower", nodeOf(from))
		}
		c.UpdateISR(now)
		c.RequestSweep() // it no longer holds back segments
	}
}

// tickFullPeers expires the full followers' notes, and sends each follower what it has asked for or
// what has changed.
func (c *Core) tickFullPeers(now time.Time) {
	s := &c.space
	if len(s.peers) == 0 {
		return
	}
	s.peers = slices.DeleteFunc(s.peers, func(p fullPeer) bool { return now.Sub(p.heardAt) > noteTimeout })
	votes := func(p fullPeer) bool { return c.members.Votes(raftid.Replica(p.id)) }
	s.majorityFull = !c.members.quorum(func(id uint64) bool { return c.hasSpace(now, id) }) && slices.ContainsFunc(s.peers, votes)
	for i := range s.peers {
		p := &s.peers[i]
		note := spaceNote{logStart: c.sm.LogStart(), needed: p.owed}
		if s.majorityFull && votes(*p) {
			note.needed = c.lastIndex
		}
		if p.asked || note != p.sent {
			p.asked, p.sent = false, note
			c.sendSpaceNote(p.id, note)
		}
	}
}

// hasSpace reports whether a voter is this leader, or a follower that has space and is not at a
// standstill.
func (c *Core) hasSpace(now time.Time, id uint64) bool {
	v := c.followers.peer(id)
	known, ok := c.space.progress[id]
	if !ok || v.match != known.match || v.match >= c.followers.lastIndexAtTick {
		known = voterProgress{v.match, now}
		c.space.progress[id] = known
	}
	return id == uint64(c.id) || !v.Down && c.fullPeer(id) == nil && now.Sub(known.at) < maxStandstill
}
