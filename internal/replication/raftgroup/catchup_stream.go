package raftgroup

import (
	"slices"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/base/raftid"
)

// stream is a leader's record of what it has sent to one follower in this term.
//
// A stream reads one round at a time, but does not wait for its acknowledgment: the next round
// starts where the last one ended. It stops at the window, and acknowledgments make room again, so
// the link and the follower's disk set the rate. At any sign of a loss it reads nothing more until
// all its rounds are acknowledged or lost, and then goes on from what the follower has.
type stream struct {
	// behind is set while only catchUp reads for the follower. liveAt is when it was last cleared.
	behind          bool
	liveAt, heardAt time.Time

	// last is the last entry sent, or 0 if it is known to be lost. lastTerm is its term, and
	// lastPrev the index that precedes its message.
	last, lastPrev raftid.Index
	lastTerm       uint64
	confirmAt      time.Time // when to ask whether last has arrived
	probe          sentAppend

	throttled learner
	// claim, reading and read belong to the next round. read is set until it is sent.
	claim   *claim
	reading bool
	read    *round
	// sentRounds are neither acknowledged nor lost, oldest first.
	sentRounds []sentRound
	// continues means that the next round may follow the last one sent. final means that the last
	// one reached the end of the stored log. snapshot means that the transport has not finished
	// sending it.
	continues, final, snapshot bool

	// losses counts how often rounds were lost since the follower's last progress.
	losses uint
	lostAt time.Time
	acked  raftid.Index // the last entry that the follower has acknowledged
	// windowCut is the part of the budget's window that rounds of entries leave unused, because the
	// follower may have less room than that. A loss halves what is read ahead, and acknowledged
	// rounds restore it.
	windowCut int

	fileTransfer  *fileTransfer // nil unless the follower needs or has just got a prefix
	snapshotAfter time.Time     // see transferPause
}

// sentRound is a round in flight. It holds no data.
type sentRound struct {
	claim  *claim
	sentAt time.Time
	bytes  int          // as charged
	last   raftid.Index // its last entry, or the index of its snapshot
	// In a file transfer: the round's number, and the bytes that the follower should lack after it.
	number    uint64
	remaining int64
}

func (s *stream) inRound() bool { return len(s.sentRounds) > 0 }

// recordSent notes a message with entries or a snapshot.
func (s *stream) recordSent(m *pb.Message) {
	if entries := m.GetEntries(); len(entries) > 0 {
		e := entries[len(entries)-1]
		s.last, s.lastTerm, s.lastPrev = raftid.Index(e.GetIndex()), e.GetTerm(), raftid.Index(m.GetIndex())
		return
	}
	meta := m.GetSnapshot().GetMetadata()
	s.last, s.lastTerm, s.lastPrev = raftid.Index(meta.GetIndex()), meta.GetTerm(), raftid.Index(meta.GetIndex())
	s.snapshot = true
}

// recordRound notes that the round which was read is in flight, and whether another can follow it.
func (s *stream) recordRound(now time.Time, more bool) {
	sent := sentRound{
		claim: s.claim, sentAt: now, bytes: max(s.read.bytes, minRoundBytes), last: s.last, remaining: s.read.lacks.Bytes,
	}
	if s.fileTransfer.sendsFiles() {
		sent.number = s.fileTransfer.round
	}
	s.continues = more && (s.continues || !s.inRound())
	s.sentRounds, s.claim.sent = append(s.sentRounds, sent), true
	s.claim, s.read, s.confirmAt = nil, nil, now.Add(confirmInterval)
}

// mayReadAhead reports whether a round may be read behind those in flight. It stops before their
// claims can expire, so a stalled follower gets no more than the window. On a slow link, more
// rounds would only wait in a queue, ahead of those of other Raft groups.
func (v *peerProgress) mayReadAhead(now time.Time, window int) bool {
	if !v.inRound() || !v.continues || v.losses > 0 || v.down || now.Sub(v.sentRounds[0].sentAt) > maxSilence {
		return false
	}
	for _, r := range v.sentRounds {
		window -= r.bytes
	}
	return window >= roundBytes
}

// recordAppendResponse ends rounds, before Raft steps the response m and reads what follows.
// Appends arrive in order, so a rejection of the last one shows that nothing is in flight.
func (c *Core) recordAppendResponse(now time.Time, v *peerProgress, m *pb.Message) {
	index := raftid.Index(m.GetIndex())
	if m.GetReject() {
		c.fallBehind(v)
		if index >= v.lastPrev && !v.snapshot {
			c.loseRounds(now, v)
		}
		return
	}
	if index > v.acked {
		v.acked, v.losses = index, 0
		c.catchUp.budget.extend(now, v.sentRounds)
	}
	if !v.inRound() {
		return
	}
	for v.inRound() && v.sentRounds[0].last <= index {
		v.windowCut = max(v.windowCut-v.sentRounds[0].bytes/regrowthDivisor, 0)
		c.releaseRounds(now, v, 1)
	}
	if !v.inRound() {
		v.snapshot = false
		if v.final {
			v.behind, v.liveAt = false, now
		}
	}
}

// loseRounds records that nothing which was sent to a follower is still in flight.
func (c *Core) loseRounds(now time.Time, v *peerProgress) {
	if v.fileTransfer.sendsFiles() {
		c.endFileTransfer(v)
	}
	v.last = 0
	if !v.inRound() {
		return
	}
	c.releaseClaim(now, v)
	c.releaseRounds(now, v, len(v.sentRounds))
	if v.losses == 0 { // later rounds were sent one at a time
		v.windowCut += (c.catchUp.budget.window - roundBytes - v.windowCut) / 2
	}
	v.losses, v.lostAt = v.losses+1, now
	c.catchUp.budget.count(func(s *CatchUpStats) { s.Stalls++ })
	if v.losses < 3 { // a broken connection loses one
		return
	}
	if suppressed, ok := c.catchUp.lossLog.Allow(now); ok {
		c.logger.Warn("follower does not accept catch-up entries; backing off",
			"follower", nodeOf(v.id), "match", v.acked, "suppressed", suppressed)
	}
}

// snapshotSent handles the transport's report about a snapshot.
func (c *Core) snapshotSent(now time.Time, to uint64, ok bool) {
	v := c.followers.peer(to)
	if v == nil || !v.snapshot {
		return
	}
	v.snapshot = false
	if !ok {
		c.loseRounds(now, v)
	}
}

// releaseClaim gives up the next round. The result of a running read will be dropped.
func (c *Core) releaseClaim(now time.Time, v *peerProgress) {
	if v.claim != nil {
		c.catchUp.budget.release(now, v.claim)
	}
	if v.read != nil {
		c.unpin(v.read.pinned)
	}
	v.claim, v.reading, v.read = nil, false, nil
}

// releaseRounds ends the n oldest rounds in flight.
func (c *Core) releaseRounds(now time.Time, v *peerProgress, n int) {
	for _, r := range v.sentRounds[:n] {
		c.catchUp.budget.release(now, r.claim)
	}
	v.sentRounds = slices.Delete(v.sentRounds, 0, n)
}
