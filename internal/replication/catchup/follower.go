package catchup

import (
	"slices"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/base/raftid"
)

// An append is not resent until a link of MinLinkRate bytes per second could have carried it, plus
// ResendDelay.
const (
	MinLinkRate = 1 << 20
	ResendDelay = 100 * time.Millisecond
)

// Follower is what a leader has heard from one member and sent to it in this term. The leader keeps
// one for each member, and sets the exported fields.
type Follower struct {
	ID      uint64
	Learner bool
	// Down is set from the exit of the member's process until its next message.
	Down bool
	// HeardAt is the time of its last message, or zero.
	HeardAt time.Time

	stream
	// sent is Raft's last append with entries, unless it was reported as dropped.
	sent sentAppend
	// cutOffAt is where the log started when it was last cut although the follower needed it.
	cutOffAt raftid.Index
}

// Behind reports whether only the Sender reads for the follower.
func (v *Follower) Behind() bool { return v.behind }

// LiveAt returns when Raft last took over from the Sender, or zero.
func (v *Follower) LiveAt() time.Time { return v.liveAt }

// HasFileTransfer reports whether anything is kept for a transfer, whose time limit needs ticks.
func (v *Follower) HasFileTransfer() bool { return v.fileTransfer != nil }

// stream is a leader's record of what it has sent to one follower in this term.
//
// A stream reads one round at a time, but does not wait for its acknowledgment: the next round
// starts where the last one ended. It stops at the window, and acknowledgments make room again, so
// the link and the follower's disk set the rate. At any sign of a loss it reads nothing more until
// all its rounds are acknowledged or lost, and then goes on from what the follower has.
type stream struct {
	// behind is set while only the Sender reads for the follower. liveAt is when it was last cleared.
	behind bool
	liveAt time.Time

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

// InRound reports whether a round is in flight.
func (s *stream) InRound() bool { return len(s.sentRounds) > 0 }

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
	s.continues = more && (s.continues || !s.InRound())
	s.sentRounds, s.claim.sent = append(s.sentRounds, sent), true
	s.claim, s.read, s.confirmAt = nil, nil, now.Add(confirmInterval)
}

// mayReadAhead reports whether a round may be read behind those in flight. It stops before their
// claims can expire, so a stalled follower gets no more than the window. On a slow link, more
// rounds would only wait in a queue, ahead of those of other Raft groups.
func (v *Follower) mayReadAhead(now time.Time, window int) bool {
	if !v.InRound() || !v.continues || v.losses > 0 || v.Down || now.Sub(v.sentRounds[0].sentAt) > MaxSilence {
		return false
	}
	for _, r := range v.sentRounds {
		window -= r.bytes
	}
	return window >= roundBytes
}

// RecordAppendResponse ends rounds, before Raft steps the response m and reads what follows.
// Appends arrive in order, so a rejection of the last one shows that nothing is in flight.
func (s *Sender) RecordAppendResponse(now time.Time, v *Follower, m *pb.Message) {
	index := raftid.Index(m.GetIndex())
	if m.GetReject() {
		s.FallBehind(v)
		if index >= v.lastPrev && !v.snapshot {
			s.loseRounds(now, v)
		}
		return
	}
	if index > v.acked {
		v.acked, v.losses = index, 0
		s.cfg.Budget.extend(now, v.sentRounds)
	}
	if !v.InRound() {
		return
	}
	for v.InRound() && v.sentRounds[0].last <= index {
		v.windowCut = max(v.windowCut-v.sentRounds[0].bytes/regrowthDivisor, 0)
		s.releaseRounds(now, v, 1)
	}
	if !v.InRound() {
		v.snapshot = false
		if v.final {
			v.behind, v.liveAt = false, now
		}
	}
}

// loseRounds records that nothing which was sent to a follower is still in flight.
func (s *Sender) loseRounds(now time.Time, v *Follower) {
	if v.fileTransfer.sendsFiles() {
		s.endFileTransfer(v)
	}
	v.last = 0
	if !v.InRound() {
		return
	}
	s.releaseClaim(now, v)
	s.releaseRounds(now, v, len(v.sentRounds))
	if v.losses == 0 { // later rounds were sent one at a time
		v.windowCut += (s.cfg.Budget.window - roundBytes - v.windowCut) / 2
	}
	v.losses, v.lostAt = v.losses+1, now
	s.cfg.Budget.count(func(stats *Stats) { stats.Stalls++ })
	if v.losses < 3 { // a broken connection loses one
		return
	}
	if suppressed, ok := s.lossLog.Allow(now); ok {
		s.cfg.Logger.Warn("follower does not accept catch-up entries; backing off",
			"follower", nodeOf(v.ID), "match", v.acked, "suppressed", suppressed)
	}
}

// SnapshotSent handles the transport's report about a snapshot.
func (s *Sender) SnapshotSent(now time.Time, to uint64, ok bool) {
	v := s.leader.Follower(to)
	if v == nil || !v.snapshot {
		return
	}
	v.snapshot = false
	if !ok {
		s.loseRounds(now, v)
	}
}

// releaseClaim gives up the next round. The result of a running read will be dropped.
func (s *Sender) releaseClaim(now time.Time, v *Follower) {
	if v.claim != nil {
		s.cfg.Budget.release(now, v.claim)
	}
	if v.read != nil {
		s.unpin(v.read.pinned)
	}
	v.claim, v.reading, v.read = nil, false, nil
}

// releaseRounds ends the n oldest rounds in flight.
func (s *Sender) releaseRounds(now time.Time, v *Follower, n int) {
	for _, r := range v.sentRounds[:n] {
		s.cfg.Budget.release(now, r.claim)
	}
	v.sentRounds = slices.Delete(v.sentRounds, 0, n)
}

// Responsive reports whether the follower has sent a message lately.
func (v *Follower) Responsive(now time.Time) bool {
	return !v.Down && now.Sub(v.HeardAt) <= MaxSilence
}

// FallBehind stops Raft's reads for a follower that may lack any number of entries.
func (s *Sender) FallBehind(v *Follower) {
	if s.leader.Position().TermStart > 0 {
		v.behind, v.confirmAt, v.probe, s.active = true, time.Time{}, sentAppend{}, true
		v.continues = false
	}
}

// sentAppend identifies a sent append by its term and preceding index. It may be in flight until
// until.
type sentAppend struct {
	term, index uint64
	until       time.Time
}

func (s sentAppend) covers(now time.Time, m *pb.Message) bool {
	return s.term == m.GetTerm() && s.index == m.GetIndex() && now.Before(s.until)
}

// IsDuplicateAppend reports whether a MsgApp of Raft repeats one that is still in flight and must
// be dropped. Otherwise it records m as in flight for a limited time, so that a silently lost
// append is resent.
func (v *Follower) IsDuplicateAppend(now time.Time, m *pb.Message) bool {
	// A follower that is behind would get an empty append for every proposal.
	if len(m.GetEntries()) == 0 {
		if v.behind && v.probe.covers(now, m) {
			return true
		}
		v.probe = sentAppend{term: m.GetTerm(), index: m.GetIndex(), until: now.Add(ResendDelay)}
		return false
	}

	// While Raft probes a follower, it resends the same entries after every heartbeat response, and
	// every ReadIndex round triggers a heartbeat.
	if v.sent.covers(now, m) {
		return true
	}

	v.recordSent(m)
	bytes := 0
	for _, e := range m.GetEntries() {
		bytes += len(e.GetData())
	}
	transit := time.Duration(bytes) * time.Second / MinLinkRate
	v.sent = sentAppend{term: m.GetTerm(), index: m.GetIndex(), until: now.Add(ResendDelay + transit)}
	return false
}

// ForgetSent records that Raft's last append is not in flight, so that the next one is no
// duplicate.
func (v *Follower) ForgetSent() { v.sent = sentAppend{} }

// Unreachable records that messages to a follower were dropped.
func (s *Sender) Unreachable(v *Follower) {
	v.ForgetSent()
	v.losses = 0
	s.FallBehind(v)
}

// Unreadable stops Raft's reads for a follower if it lacks entry i, which is corrupt. Unlike Raft,
// the Sender backs off.
func (s *Sender) Unreadable(v *Follower, i raftid.Index) {
	if v.acked < i {
		s.FallBehind(v)
	}
}
