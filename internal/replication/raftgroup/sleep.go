package raftgroup

import (
	"encoding/binary"
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"

	"github.com/oncemq/oncemq/internal/base/raftid"
)

// A node that leads 10,000 idle partitions with three replicas would send 100,000 heartbeats a
// second. So an idle Raft group sleeps: its replicas get no ticks, and their nodes' pings stand in
// for the heartbeats (sleep_scheduler.go). A sleeping replica still runs a turn for any other mail.
//
// An idle leader marks its heartbeats as offers. A follower that has applied the whole log accepts
// in its response and sleeps. The leader sleeps when every follower that is not down has accepted.
// Any other message wakes its recipient, and a replica that wakes for another reason tells the
// others with an ordinary heartbeat or heartbeat response. Only entries make a leader wait before
// its next offer, so any other wake-up costs one round of heartbeats. The heartbeats that confirm a
// read wake nobody: monitoring tools list the offsets of all partitions at once. A new leader
// without work makes its offer as soon as all have its first entry, and leaves the commit index to
// that heartbeat, since thousands of Raft groups may elect at once.
//
// To Raft, sleep is a stopped clock. It can delay an election, but cannot affect safety.

const (
	// idleTicks is how long after its last entry a leader offers sleep.
	idleTicks = 20
	// ignoredPreVotes is how many pre-votes a sleeping follower ignores between two offers while
	// its leader's node is live. A restarted replica sends one before the leader's heartbeat
	// arrives.
	ignoredPreVotes = 2
	// A leader stays awake this long for a follower that does not respond although its node does.
	absentVoterTime, absentLearnerTime = 2 * time.Second, time.Minute
	// clientMemory is how long after its last entry or read a Raft group counts as having clients.
	clientMemory = 5 * time.Minute
)

// sleep is a replica's part in the sleep of its Raft group. Only the loop goroutine uses it.
type sleep struct {
	scheduler *Scheduler // nil if the replica never sleeps, or is offline
	entry     scheduled
	watched   func() bool // Config.Watched

	asleep  bool
	sleptAt time.Time
	// wakeUp asks for a wake-up in this turn. failover is set from the replica's start, or from the
	// loss of its leader while it slept, until a leader has committed an entry.
	wakeUp, failover bool
	unstarted        bool // it has slept since it was opened
	preVotes         int  // ignored since the last offer

	// A leader's ticks since its last entry, that entry, and when it last had an entry or a read.
	idleFor   int
	lastIndex raftid.Index
	workedAt  time.Time
	accepted  []uint64 // the followers that sleep
	offeredIn uint64   // the Scheduler's epoch at the last offer
	elected   bool     // it has neither made an offer nor had an entry since its election
}

// sleepNote is the context of a heartbeat that offers sleep, and of a response that accepts it.
type sleepNote struct {
	kind  byte
	index raftid.Index // the end of the leader's log
}

// An encoded note is sleepMagic, the kind and the index.
const (
	sleepMagic     = "sleep"
	sleepNoteBytes = len(sleepMagic) + 1 + 8

	offerIdle        = 1
	offerWithClients = 2
	offerAccepted    = 3
)

func (n sleepNote) encode() []byte {
	b := append(make([]byte, 0, sleepNoteBytes), sleepMagic...)
	return binary.BigEndian.AppendUint64(append(b, n.kind), uint64(n.index))
}

// parseSleepNote returns the note in a heartbeat or heartbeat response, if it has one.
func parseSleepNote(m *pb.Message) (_ sleepNote, ok bool) {
	b, kind := m.GetContext(), m.GetType()
	if kind != pb.MsgHeartbeat && kind != pb.MsgHeartbeatResp || len(b) != sleepNoteBytes || string(b[:len(sleepMagic)]) != sleepMagic {
		return sleepNote{}, false
	}
	b = b[len(sleepMagic):]
	return sleepNote{b[0], raftid.Index(binary.BigEndian.Uint64(b[1:]))}, true
}

// confirmsRead reports whether m is a heartbeat or heartbeat response of a ReadIndex round.
func confirmsRead(m *pb.Message) bool {
	return (m.GetType() == pb.MsgHeartbeat || m.GetType() == pb.MsgHeartbeatResp) && len(m.GetContext()) == 8
}

// schedule registers the replica with its node's Scheduler, if it has one.
func (l *Loop[S]) schedule() {
	s := &l.sleep
	if s.scheduler == nil {
		return
	}
	wakeUp := func(time.Time) { s.wakeUp = true }
	s.entry = scheduled{group: l.core.group(), member: l, wake: func() { l.box.post(wakeUp) }}
	s.failover = l.core.IsReplicated()
	s.asleep = !s.scheduler.add(&s.entry, s.failover)
	s.unstarted = s.asleep
}

// screenMail runs before a turn. It wakes a sleeping replica if the mail calls for that, and takes
// the sleep notes out of the responses, which Raft would take for confirmations of a read.
func (l *Loop[S]) screenMail(now time.Time, in *mail[S]) {
	c := l.core
	s := &l.sleep
	if s.scheduler == nil {
		return
	}
	if s.unstarted {
		c.election.campaignAt = noTime
	}

	if s.asleep {
		in.ticked = false
		c.countSleepersAsLive(now, s.accepted)
		c.forgetOldDelays()

		// A submission that is rejected for a small ISR adds no entry, and the missing follower may
		// only need a heartbeat.
		s.wakeUp = s.wakeUp || c.termStart > 0 && len(in.submissions) > 0
	} else if in.ticked {
		s.idleFor++
	}

	in.received = slices.DeleteFunc(in.received, func(m *pb.Message) bool { return !l.screenMessage(now, m) })
}

// screenMessage reports whether the replica is to receive m.
func (l *Loop[S]) screenMessage(now time.Time, m *pb.Message) bool {
	c, s, from := l.core, &l.sleep, m.GetFrom()
	note, noted := parseSleepNote(m)
	current := m.GetTerm() == uint64(c.term)
	if noted && m.GetType() == pb.MsgHeartbeatResp {
		m.Context = nil
		if current && note == (sleepNote{offerAccepted, c.lastIndex}) && c.followers.peer(from) != nil {
			if !slices.Contains(s.accepted, from) {
				s.accepted = append(s.accepted, from)
			}
			return true
		}
	}
	fromLeader := from == uint64(c.leader)
	if !noted && current && confirmsRead(m) && (fromLeader || slices.Contains(s.accepted, from)) {
		return true
	}
	s.accepted = slices.DeleteFunc(s.accepted, func(id uint64) bool { return id == from })
	switch {
	case !s.asleep || noted && current && fromLeader:
	case m.GetType() == pb.MsgPreVote && c.leader != 0 && c.termStart == 0 && !fromLeader && s.preVotes < ignoredPreVotes && !s.scheduler.orphaned(&s.entry):
		s.preVotes++
		return false
	default:
		l.wake(now, fromLeader && m.GetType() != pb.MsgPreVote)
		if s.failover && m.GetType() == pb.MsgPreVote { // a campaign of its own would only compete
			c.election.campaignAt = now.Add(c.campaignInterval())
		}
	}
	return true
}

// countSleepersAsLive counts sleeping followers as responsive and caught up. Their nodes' pings
// have been.
func (c *Core) countSleepersAsLive(now time.Time, sleepers []uint64) {
	for _, id := range sleepers {
		if v := c.followers.peer(id); v != nil && !v.Down {
			v.HeardAt, v.seenAt, v.caughtUpAt = now, now, now
		}
	}
}

// forgetOldDelays drops the signs of slowness that a sleeping replica saw at its last tick, which may
// be long ago. Otherwise a follower that was slow just before the sleep could not be given the
// leadership. One whose disk is still slow declines the transfer itself.
func (c *Core) forgetOldDelays() {
	if h := &c.health; h.disk.Expected > 0 {
		h.disk.Expected = min(h.disk.Expected, h.measure().Expected)
	}

	for i := range c.resignation.followers {
		f := &c.resignation.followers[i]
		f.starvedFor = 0
		f.report &^= reportDelayMask
	}
}

// wake has a sleeping replica ticked again. A follower whose leader is gone schedules a campaign.
// Any other tells its leader, unless the leader is known to be awake.
func (l *Loop[S]) wake(now time.Time, leaderAwake bool) {
	c, s := l.core, &l.sleep
	s.asleep = false
	c.health.skip(int(now.Sub(s.sleptAt) / tickInterval))
	switch gone := s.scheduler.resume(&s.entry); {
	case s.unstarted:
		s.unstarted = false
		if c.leader == 0 { // a sole voter has elected itself
			c.openLate(now, l.preferred)
		}
	case leaderAwake:
	case gone != 0:
		s.failover = true
		c.nodeDown(now, gone)
	default:
		c.wakeLeader()
	}
}

// skip accounts for the ticks that a replica has slept through, under one leader.
func (h *health) skip(ticks int) {
	if h.resignations > 0 {
		h.resignedFor += ticks
		h.leaderFor += ticks
	}
}

// wakeLeader sends a follower's leader an ordinary heartbeat response.
func (c *Core) wakeLeader() {
	if c.leader != 0 && c.leader != c.id {
		c.out = append(c.out, &pb.Message{
			Type: pb.MsgHeartbeatResp.Enum(), From: new(uint64(c.id)), To: new(uint64(c.leader)), Term: new(uint64(c.term)),
			Commit: c.health.report,
		})
	}
}

// sendHeartbeats sends each follower of a leader an ordinary heartbeat, ahead of Raft's next.
func (c *Core) sendHeartbeats() {
	for i := range c.followers.peers {
		v := &c.followers.peers[i]
		m := &pb.Message{
			Type: pb.MsgHeartbeat.Enum(), From: new(uint64(c.id)), To: new(v.ID), Term: new(uint64(c.term)),
			Commit: new(uint64(min(v.match, c.applied))),
		}
		if !c.shouldDrop(m) {
			c.out = append(c.out, m)
		}
	}
}

// onlyCommits reports whether m tells a follower that has the whole log nothing but the commit
// index, as the next heartbeat will. To a follower in StateProbe the same message is the probe.
func (c *Core) onlyCommits(m *pb.Message) (only bool) {
	if m.GetType() == pb.MsgApp && len(m.GetEntries()) == 0 {
		c.node.WithProgress(func(id uint64, _ raft.ProgressType, p tracker.Progress) {
			only = only || id == m.GetTo() && p.State == tracker.StateReplicate && raftid.Index(p.Match) == c.lastIndex
		})
	}
	return only
}

// updateSleep runs when Raft has no output left, before the turn's messages are sent. It marks them
// as offers and acceptances, and lets the replica sleep or wakes it.
func (l *Loop[S]) updateSleep(now time.Time) {
	c, s := l.core, &l.sleep
	if s.scheduler == nil {
		return
	}
	if s.failover && c.leader != 0 && c.appliedTerm == c.term {
		s.failover = false
		s.scheduler.elected(&s.entry)
	}
	var sleeps bool
	switch {
	case s.unstarted:
		sleeps = !s.wakeUp && c.leader == 0
	case !c.IsReplicated():
		sleeps = s.asleep || s.scheduler.sleep(&s.entry, sleepBasis{}, s.scheduler.currentEpoch())
	case c.termStart > 0:
		sleeps = l.offerSleep(now)
	default:
		sleeps = l.acceptSleep()
	}
	s.wakeUp = false
	switch {
	case sleeps && !s.asleep:
		s.asleep, s.sleptAt = true, now
	case !sleeps && s.asleep:
		l.wake(now, false)
		if s.failover {
			l.box.wake() // for the campaign that may be due
		}
	}
}

// offerSleep marks the heartbeats of an idle leader as offers, and reports whether it sleeps.
func (l *Loop[S]) offerSleep(now time.Time) bool {
	c, s := l.core, &l.sleep
	if s.lastIndex != c.lastIndex {
		s.lastIndex, s.idleFor, s.accepted = c.lastIndex, idleTicks, s.accepted[:0]
		s.elected = c.lastIndex == c.termStart
		if !s.elected {
			s.idleFor, s.workedAt = 0, now
		}
	}
	if s.idleFor < idleTicks {
		return false
	}
	if s.elected {
		c.UpdateISR(now)
		c.out = slices.DeleteFunc(c.out, c.onlyCommits)
	}
	epoch := s.scheduler.currentEpoch()
	if s.wakeUp && s.asleep || !c.leaderIdle(now) || !c.followersIdle(now, s.scheduler) {
		s.accepted = s.accepted[:0]
		return false
	}
	if len(c.reads.current)+len(c.reads.waiting) > 0 { // ticks repeat the round's heartbeats
		s.workedAt = now
		return false
	}
	if s.elected {
		s.elected = false
		c.sendHeartbeats()
	}
	for _, m := range c.out {
		if m.GetType() == pb.MsgHeartbeat && !confirmsRead(m) {
			note := sleepNote{offerIdle, c.lastIndex}
			if now.Sub(s.workedAt) < clientMemory || s.watched != nil && s.watched() {
				note.kind = offerWithClients
			}
			m.Context, s.offeredIn = note.encode(), epoch
		}
	}
	on, sleepers := sleepBasis{voters: c.voters, self: uint64(c.id)}, 0
	for i := range c.followers.peers {
		switch v := &c.followers.peers[i]; {
		case v.Down && s.scheduler.peerState(nodeOf(v.ID)).returnedIn > s.offeredIn:
			return false // it has had no heartbeat since its node returned
		case v.Down:
			on.missing = true
		case v.ID != on.self && !slices.Contains(s.accepted, v.ID):
			return false
		case slices.Contains(c.voters, v.ID):
			sleepers++
		}
	}
	return sleepers > len(c.voters)/2 && s.scheduler.sleep(&s.entry, on, epoch)
}

// leaderIdle reports whether a leader has nothing that ticks would advance.
//
// Under a condition it must first offer its leadership to each of the others. If all decline, the
// condition may be that of an overloaded cluster, which must not keep every Raft group awake.
func (c *Core) leaderIdle(now time.Time) bool {
	h := &c.health
	unfit := c.conditions() &^ (Probation | Diverged)
	declined := h.transfers >= uint(len(c.voters)) && now.Before(h.nextTransfer) && unfit&^h.offeredUnder == 0
	return c.Ready() && c.applied == c.lastIndex && c.membershipIdle() && (unfit == 0 || declined) &&
		!c.catchUp.HoldsSegments() && len(c.space.peers) == 0 && !c.hasFileTransfers() &&
		c.resignation.started.IsZero() && !c.transferring(now) && c.node.BasicStatus().LeadTransferee == raft.None
}

// followersIdle reports whether each follower is either down, or has the whole log on a node that
// is live. It marks the followers as down that are silent and out of the ISR: at once if their
// node is silent too. A voter that returns asks for a pre-vote; a learner gets more time, since it
// must wait for a heartbeat.
func (c *Core) followersIdle(now time.Time, nodes *Scheduler) bool {
	idle, f := true, &c.followers
	c.node.WithProgress(func(id uint64, _ raft.ProgressType, p tracker.Progress) {
		v := f.peer(id)
		if v == nil || id == uint64(c.id) {
			idle = idle && raftid.Index(p.Match) == c.lastIndex
			return
		}
		node, inSync := nodes.peerState(nodeOf(id)), slices.Contains(f.isr, raftid.Replica(id))
		absentAfter := absentVoterTime
		if p.IsLearner {
			absentAfter = absentLearnerTime
		}
		if !inSync && !v.Down && !v.Responsive(now) && (!node.live || min(now.Sub(v.HeardAt), now.Sub(f.electedAt)) > absentAfter) {
			c.removeFromISR(id)
		}
		if !v.Down {
			complete := p.State == tracker.StateReplicate && raftid.Index(p.Match) == c.lastIndex && !v.Behind()
			idle = idle && node.live && complete && (inSync || p.IsLearner)
		}
	})
	return idle
}

// acceptSleep responds to the offers that Raft has echoed in this turn, and reports whether the
// follower sleeps.
func (l *Loop[S]) acceptSleep() bool {
	c, s := l.core, &l.sleep
	idle := func() bool {
		return c.leader != 0 && c.applied == c.lastIndex && c.incoming == nil && !c.download.Active() && c.election.campaignAt.IsZero() &&
			!c.space.follower.reported && !c.diskFull()
	}
	if !slices.ContainsFunc(c.out, func(m *pb.Message) bool { return !confirmsRead(m) }) {
		return s.asleep && !s.wakeUp && idle()
	}
	last := c.out[len(c.out)-1] // any later message would cancel an acceptance
	offer, offered := parseSleepNote(last)
	for _, m := range c.out {
		if _, ok := parseSleepNote(m); ok {
			m.Context = nil
		}
	}
	if !offered || last.GetTo() != uint64(c.leader) || last.GetTerm() != uint64(c.term) || offer.index != c.lastIndex {
		return false
	}
	epoch := s.scheduler.currentEpoch()
	on := sleepBasis{leader: nodeOf(uint64(c.leader)), clients: offer.kind == offerWithClients}
	if !idle() || !s.scheduler.sleep(&s.entry, on, epoch) {
		return false
	}
	last.Context, s.preVotes = sleepNote{offerAccepted, c.lastIndex}.encode(), 0
	return true
}

// unschedule removes a replica that is going offline from its Scheduler, and wakes the replicas
// that may sleep in reliance on it. A node that shuts down leaves that to the other nodes'
// Schedulers, which limit the elections.
func (l *Loop[S]) unschedule() {
	c, s := l.core, &l.sleep
	if s.scheduler == nil {
		return
	}
	s.scheduler.remove(&s.entry)
	s.scheduler.elected(&s.entry)
	if c.conditions()&NotReady == 0 {
		if c.termStart > 0 && s.idleFor >= idleTicks {
			c.sendHeartbeats()
		} else if s.asleep {
			c.wakeLeader()
		}
		l.send()
	}
	s.scheduler, s.asleep = nil, false
}
