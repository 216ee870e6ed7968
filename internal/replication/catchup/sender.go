package catchup

import (
	"errors"
	"time"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"

	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/base/loglimit"
	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
)

const (
	// confirmInterval is how often a follower is asked whether unacknowledged entries have arrived.
	confirmInterval = 500 * time.Millisecond
	// maxRoundMessages limits the messages of a round. Each has entries of only one segment.
	maxRoundMessages = 64
	// MaxMessageBytes is the size up to which entries or file parts share a message.
	MaxMessageBytes = 1 << 20
	// MaxSilence is how recently a follower must have responded for anything to be read for it.
	MaxSilence = time.Second
	// The wait after a lost round doubles from ResendDelay up to maxLossBackoff, or up to
	// maxUrgentLossBackoff if writes depend on the follower.
	maxLossBackoff       = 10 * time.Second
	maxUrgentLossBackoff = time.Second
	// warnInterval is the minimum time between log lines about losses.
	warnInterval = time.Minute
)

// Sender is a leader's side of catch-up. The loop goroutine owns it.
type Sender struct {
	cfg    Config
	leader Leader

	// proposedBytes counts the data of this replica's proposals.
	proposedBytes int64
	// active is set while the followers need attention after each turn.
	active bool
	// out holds the messages for the budget's BulkPeers.
	out     []*pb.Message
	lossLog loglimit.Limiter
	// withheld is set if this leader has no snapshot for a follower; see withholdsSnapshot.
	withheld bool
	// rounds counts the rounds of file transfers.
	rounds uint64
	holds  holds
	terms  storedTerms
}

// NewSender returns the Sender of a replica, which is idle until that leads.
func NewSender(cfg Config, leader Leader) *Sender {
	return &Sender{cfg: cfg, leader: leader, lossLog: loglimit.Limiter{Interval: warnInterval}}
}

// BeginTerm forgets what this replica knew as the leader of an earlier term.
func (s *Sender) BeginTerm() { s.terms = storedTerms{} }

// Stop makes the Sender of a leader that steps down or goes offline idle. The caller must first End
// each Follower.
func (s *Sender) Stop() { s.active, s.withheld = false, false }

// Activate makes the next Advance look at all followers.
func (s *Sender) Activate() { s.active = true }

// Active reports whether any follower may be behind, or have a file transfer.
func (s *Sender) Active() bool { return s.active }

// Withholds reports whether a follower waits for a snapshot that this leader cannot send.
func (s *Sender) Withholds() bool { return s.withheld }

// Proposed counts the bytes of a proposed entry, which learners get on top of their Throttle.
func (s *Sender) Proposed(bytes int) { s.proposedBytes += int64(bytes) }

// SendBulk passes the messages of this turn to the budget's BulkPeers.
func (s *Sender) SendBulk() {
	if len(s.out) > 0 {
		s.cfg.Budget.bulk.SendBulk(s.cfg.Group, s.out)
		s.out = nil
	}
}

// round is the result of one read. Its messages lack the fields that depend on Raft's state.
type round struct {
	messages []*pb.Message
	bytes    int
	final    bool
	err      error
	failedAt raftid.Index // the entry that err is about

	// Of a snapshot: the offset from which it has all records, and the files of its prefix, if any.
	logStart batch.Offset
	pinned   *raftlog.PinnedFiles
	// fileTransfer is set if the messages hold parts of its files. lacks is what the follower will
	// lack after them, and final means that only the follower knows where that starts.
	fileTransfer *fileTransfer
	lacks        raftlog.Missing
}

// End releases all that is kept for a follower.
func (s *Sender) End(now time.Time, v *Follower) {
	s.releaseClaim(now, v)
	s.releaseRounds(now, v, len(v.sentRounds))
	s.releaseSlot(now, v)
	s.endFileTransfer(v)
	v.stream = stream{}
	v.HeardAt = time.Time{}
}

// Advance takes the next step for each follower that is behind. Raft must have no output left, so
// that the Position is current. An error is that of a failed read.
func (s *Sender) Advance(now time.Time) (err error) {
	if !s.active || s.leader.Position().TermStart == 0 {
		return nil
	}
	s.active, s.withheld = false, false
	s.leader.Raft().WithProgress(func(id uint64, _ raft.ProgressType, p tracker.Progress) {
		if v := s.leader.Follower(id); v != nil && id != s.cfg.ID && err == nil {
			err = s.advanceStream(now, v, &p)
			s.active = s.active || v.behind || v.fileTransfer != nil
			if !v.behind || !s.needsSlot(v) || !v.Responsive(now) {
				s.releaseSlot(now, v)
			}
		}
	})
	return err
}

func (s *Sender) advanceStream(now time.Time, v *Follower, p *tracker.Progress) error {
	next, stored := raftid.Index(p.Next), s.stableIndex()
	compacted := next < s.cfg.Log.RetainedFrom()
	if (p.State == tracker.StateProbe || !v.behind) && !compacted && v.Responsive(now) {
		if err := s.loadTerm(now, next-1); err != nil {
			return err
		}
	}
	v.behind = v.behind || compacted
	s.checkFileTransfer(now, v, raftid.Index(p.Match))
	if v.last <= raftid.Index(p.Match) { // the follower had all of it already
		s.releaseRounds(now, v, len(v.sentRounds))
	}
	switch {
	case !v.behind || v.reading:
	case v.read != nil:
		if err := s.sendRound(now, v); err != nil || !v.continues {
			return err
		}
		return s.advanceStream(now, v, p)
	case v.fileTransfer.sendsFiles():
		s.advanceFileTransfer(now, v)
	case v.mayReadAhead(now, s.cfg.Budget.window-v.windowCut) && v.last < stored && !s.refuses(v.ID, v.last+1):
		s.confirm(now, v)
		s.beginEntries(now, v, v.last+1)
	case v.last > raftid.Index(p.Match) && (v.InRound() || next <= stored):
		s.confirm(now, v)
		s.releaseClaim(now, v)
	case p.State == tracker.StateReplicate && next > stored && s.leader.Position().Flushed > 0:
		s.releaseClaim(now, v) // Raft has the rest in memory
		v.behind, v.liveAt = false, now
	case compacted && v.Responsive(now) && (now.Before(v.snapshotAfter) || s.withholdsSnapshot(now, v)):
		s.releaseClaim(now, v)
	case v.Responsive(now) && (compacted || p.State == tracker.StateReplicate && next <= stored && !s.refuses(v.ID, next)):
		s.beginEntries(now, v, next)
	default:
		s.releaseClaim(now, v)
	}
	return nil
}

// confirm sends an empty append after the last entry sent. The follower accepts it if that entry
// has arrived and rejects it otherwise, so no entry is read again while it may be in flight.
func (s *Sender) confirm(now time.Time, v *Follower) {
	if v.snapshot || now.Before(v.confirmAt) || !v.Responsive(now) {
		return
	}
	v.confirmAt = now.Add(confirmInterval)
	m := &pb.Message{Type: pb.MsgApp.Enum(), Index: new(uint64(v.last)), LogTerm: new(v.lastTerm)}
	if t := v.fileTransfer; t.sendsFiles() {
		m.Index, m.LogTerm, m.Context = new(uint64(t.index)), new(t.term), fileNote{round: t.round}.encode()
	}
	s.send(v, m)
}

// beginEntries begins a round of the stored entries from next on.
func (s *Sender) beginEntries(now time.Time, v *Follower, next raftid.Index) {
	log, stored := s.cfg.Log, s.stableIndex()
	s.beginRound(now, v, 1, func(limit int) *round { return readRound(log, next, stored, limit) })
}

// beginRound starts read in the background, once the budget allows it. After a loss its limit is
// only least bytes, since the follower may be dropping everything.
func (s *Sender) beginRound(now time.Time, v *Follower, least int, read func(limit int) *round) {
	urgent := s.leader.WritesDependOn(now, v.ID)
	limit, backoff := roundBytes, maxLossBackoff
	if urgent {
		backoff = maxUrgentLossBackoff
	}
	if v.losses > 0 {
		limit = 1
		if v.losses > 1 && now.Sub(v.lostAt) < delay.Backoff(int(v.losses)-1, ResendDelay, backoff) {
			return
		}
	}
	if v.claim == nil {
		if !s.grantRound(now, v) {
			return
		}
		v.claim = s.cfg.Budget.claim(now, nodeOf(v.ID), urgent, s)
	}
	if !s.cfg.Budget.beginRead(now, v.claim, urgent) {
		return
	}

	// A window with room for only one round of full size would also have only one small round in
	// flight.
	fullSize := urgent || s.cfg.Budget.window-v.windowCut < 2*roundBytes
	v.reading, limit = true, min(max(min(limit, v.throttled.grant.bytes), least), s.cfg.Budget.roundLimit(fullSize))
	budget, clock, claim, id := s.cfg.Budget, s.cfg.Clock, v.claim, v.ID
	s.cfg.Jobs.Run(func() task {
		r := read(limit)
		budget.endRead(clock.Now(), claim, r.bytes)
		return func(time.Time) {
			if r.fileTransfer != nil && r.err != nil {
				s.cfg.Jobs.Failed(r.err)
			}
			if v := s.leader.Follower(id); v != nil && v.claim == claim {
				v.reading, v.read = false, r
				s.settleRound(v, r.bytes)
			} else { // the term has ended, or an earlier round was lost
				s.unpin(r.pinned)
			}
		}
	})
}

// AwaitsReads reports whether a follower's next round waits for this node's disk, in its own read
// or behind those of other Raft groups. A wait behind rounds that the link does not deliver is not
// one.
func (s *Sender) AwaitsReads(v *Follower) bool {
	return v.claim != nil && !v.InRound() && s.cfg.Budget.reading(v.claim)
}

// readRound reads about limit bytes of the entries from next to last, or the oldest snapshot if the
// log starts after next. It runs outside the loop.
//
// A read returns at least one entry, and a round above roundBytes takes the room of two in the
// window. So the round ends as soon as another entry like its largest would not fit.
func readRound(log *raftlog.Log, next, last raftid.Index, limit int) *round {
	r := &round{}
	if next < log.RetainedFrom() {
		out, err := log.PinSnapshot()
		r.messages, r.err = []*pb.Message{{Type: pb.MsgSnap.Enum(), Snapshot: out.Snapshot}}, err
		r.bytes, r.logStart, r.pinned = len(out.Snapshot.GetData()), out.LogStart, out.Files
		return r
	}
	term, err := log.Term(uint64(next - 1))
	if err != nil && !errors.Is(err, raft.ErrCompacted) {
		return &round{err: err, failedAt: next - 1}
	}
	largest := 1
	for err == nil && next <= last && r.bytes+largest <= limit && len(r.messages) < maxRoundMessages {
		var entries []*pb.Entry
		if entries, err = log.ReadEntries(next, last+1, min(limit-r.bytes, MaxMessageBytes)); err != nil {
			break
		}
		r.messages = append(r.messages, &pb.Message{
			Type: pb.MsgApp.Enum(), Index: new(uint64(next - 1)), LogTerm: new(term), Entries: entries,
		})
		for _, e := range entries {
			r.bytes, largest = r.bytes+len(e.GetData()), max(largest, len(e.GetData()))
		}
		next, term = next+raftid.Index(len(entries)), entries[len(entries)-1].GetTerm()
	}
	r.final = next > last
	if !errors.Is(err, raft.ErrCompacted) { // the next round is a snapshot
		r.err, r.failedAt = err, next
	}
	return r
}

// sendRound sends the round that was read for a follower.
func (s *Sender) sendRound(now time.Time, v *Follower) error {
	r := v.read
	if r.fileTransfer != nil {
		s.sendParts(now, v, r)
		return nil
	}
	if s.OthersHave(r.failedAt, r.err) { // send what precedes the entry, and back off
		r.err, v.losses, v.lostAt = nil, v.losses+1, now
	}
	if len(r.messages) > 0 && r.messages[0].GetType() == pb.MsgSnap && (s.withholdsSnapshot(now, v) || r.logStart > s.leader.LogStart()) {
		r.messages = nil // the read has skipped a corrupt snapshot
	}
	// A snapshot would overtake the entries in flight.
	if r.err != nil || len(r.messages) == 0 || r.messages[0].GetType() == pb.MsgSnap && v.InRound() {
		v.continues = false
		s.releaseClaim(now, v)
		return r.err
	}
	if r.pinned != nil {
		s.beginFileTransfer(now, v, r)
	}
	for _, m := range r.messages {
		v.recordSent(m)
		s.send(v, m)
	}
	v.final = r.final
	v.recordRound(now, r.messages[0].GetType() == pb.MsgApp && !r.final)
	return nil
}

// send completes m and sends it to a follower.
func (s *Sender) send(v *Follower, m *pb.Message) {
	m.From, m.To, m.Term = new(s.cfg.ID), new(v.ID), new(uint64(s.leader.Position().Term))
	if m.GetType() == pb.MsgApp {
		m.Commit = new(uint64(s.leader.Position().Applied))
	}
	switch {
	case s.leader.ShouldDrop(m):
	case s.cfg.Budget.bulk != nil:
		s.out = append(s.out, m)
	default:
		s.leader.Send(m)
	}
}

// withholdsSnapshot reports whether this leader has no whole copy for v: its prefix is corrupt, or
// its oldest valid snapshot is after both the log start offset and the clean point, because an
// older one is corrupt. With that snapshot, v would count as a whole copy without having the first
// records. Meanwhile this leader counts as Corrupt, so that another one takes over.
func (s *Sender) withholdsSnapshot(now time.Time, v *Follower) bool {
	if s.retainedOffset() <= s.obsoleteBefore() && s.cfg.Log.Prefix().Corruption() == nil {
		return false
	}
	s.withheld = true
	if suppressed, ok := s.lossLog.Allow(now); ok {
		s.cfg.Logger.Warn("no valid snapshot at the log start offset; follower has to wait", "follower", nodeOf(v.ID), "suppressed", suppressed)
	}
	return true
}

// retainedOffset returns the offset after the oldest valid snapshot, or 0 during an install.
func (s *Sender) retainedOffset() batch.Offset {
	retained := s.cfg.Log.RetainedFrom()
	for _, segment := range s.cfg.Log.Segments().Segments() {
		if segment.First == retained {
			return segment.FirstOffset
		}
	}
	return 0
}

// NeededCleanPoint returns the clean point that this leader needs before it can send a snapshot to
// a waiting follower, or 0. It is the start of a segment.
func (s *Sender) NeededCleanPoint() batch.Offset {
	if !s.withheld || s.retainedOffset() <= s.obsoleteBefore() {
		return 0
	}
	return s.retainedOffset()
}

// refuses reports whether a follower would refuse the entry next because its disk is full.
func (s *Sender) refuses(id uint64, next raftid.Index) bool {
	needed, full := s.leader.FullFollower(id)
	return full && next > needed
}
