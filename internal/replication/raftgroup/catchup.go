package raftgroup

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
	// maxSilence is how recently a follower must have responded for anything to be read for it.
	maxSilence = time.Second
	// The wait after a lost round doubles from resendDelay up to maxLossBackoff, or up to
	// maxUrgentLossBackoff if writes depend on the follower.
	maxLossBackoff       = 10 * time.Second
	maxUrgentLossBackoff = time.Second
)

// catchUp sends stored entries and snapshots to the followers that are behind. It sends only what
// Raft could have sent, in the term in which it has read it.
//
// Raft would read for them on the loop goroutine, whenever it probes and whether or not the message
// can be sent. So storage gives it nothing for such a follower, and the Core sends the same
// messages itself, in rounds that a CatchUpBudget grants and a background job reads. Raft sees only
// the responses, and takes over when a round has reached the end of the log.
//
// Suppose that a node returns after an hour, behind in 1,000 partitions that this node leads. Raft
// alone would read a window of 32 MiB for each of them at once. With the budget, eight rounds of
// 4 MiB are under way to that node at a time, and the partitions whose writes wait for it go first.
// Nothing is read for a follower that does not respond, and no entry is read again while it may be
// in flight.
type catchUp struct {
	budget *CatchUpBudget
	// background runs job on another goroutine, and then the task that it returns on the loop.
	background func(job func() task)
	clock      Clock
	wake       func()
	// throttle is Config.Throttle. proposedBytes counts the data of this replica's proposals.
	throttle      func(node uint32) Throttle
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
	// jobFailed is told of a failed read or write of a prefix file.
	jobFailed func(error)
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

func (l *Loop[S]) newCatchUp(budget *CatchUpBudget, spawn func(func())) catchUp {
	if budget == nil {
		budget = newCatchUpBudget(nil, defaultWindow)
	}
	if spawn == nil {
		spawn = func(job func()) { l.host.Background(job) }
	}
	return catchUp{
		budget: budget, clock: l.clock, wake: l.box.wake, lossLog: loglimit.Limiter{Interval: warnInterval},
		jobFailed:  l.snapshots.reportFailure,
		background: func(job func() task) { spawn(func() { l.box.post(job()) }) },
	}
}

// responsive reports whether the follower has sent a message lately.
func (v *peerProgress) responsive(now time.Time) bool {
	return !v.down && now.Sub(v.heardAt) <= maxSilence
}

// fallBehind stops Raft's reads for a follower that may lack any number of entries.
func (c *Core) fallBehind(v *peerProgress) {
	if c.termStart > 0 {
		v.behind, v.confirmAt, v.probe, c.catchUp.active = true, noTime, sentAppend{}, true
		v.continues = false
	}
}

// stopCatchUp releases the claims of a leader that steps down or goes offline.
func (c *Core) stopCatchUp() {
	for i := range c.followers.peers {
		v := &c.followers.peers[i]
		c.endStream(v)
	}
	c.catchUp.active, c.catchUp.withheld = false, false
}

// endStream releases all that is kept for a follower.
func (c *Core) endStream(v *peerProgress) {
	c.releaseClaim(c.now, v)
	c.releaseRounds(c.now, v, len(v.sentRounds))
	c.releaseSlot(c.now, v)
	c.endFileTransfer(v)
	v.stream = stream{}
}

// advanceCatchUp takes the next step for each follower that is behind. Raft must have no output
// left, so that the Core's term and role are current. An error is that of a failed read.
func (c *Core) advanceCatchUp(now time.Time) (err error) {
	if !c.catchUp.active || c.termStart == 0 {
		return nil
	}
	c.catchUp.active, c.catchUp.withheld = false, false
	c.node.WithProgress(func(id uint64, _ raft.ProgressType, p tracker.Progress) {
		if v := c.followers.peer(id); v != nil && id != uint64(c.id) && err == nil {
			err = c.advanceStream(now, v, &p)
			c.catchUp.active = c.catchUp.active || v.behind || v.fileTransfer != nil
			if !v.behind || !c.needsSlot(v) || !v.responsive(now) {
				c.releaseSlot(now, v)
			}
		}
	})
	return err
}

func (c *Core) advanceStream(now time.Time, v *peerProgress, p *tracker.Progress) error {
	next, stored := raftid.Index(p.Next), c.stableIndex()
	compacted := next < c.log.RetainedFrom()
	if (p.State == tracker.StateProbe || !v.behind) && !compacted && v.responsive(now) {
		if err := c.loadTerm(next - 1); err != nil {
			return err
		}
	}
	v.behind = v.behind || compacted
	c.checkFileTransfer(now, v, raftid.Index(p.Match))
	if v.last <= raftid.Index(p.Match) { // the follower had all of it already
		c.releaseRounds(now, v, len(v.sentRounds))
	}
	switch {
	case !v.behind || v.reading:
	case v.read != nil:
		if err := c.sendRound(now, v); err != nil || !v.continues {
			return err
		}
		return c.advanceStream(now, v, p)
	case v.fileTransfer.sendsFiles():
		c.advanceFileTransfer(now, v)
	case v.mayReadAhead(now, c.catchUp.budget.window-v.windowCut) && v.last < stored && !c.refuses(v.id, v.last+1):
		c.confirm(now, v)
		c.beginEntries(now, v, v.last+1)
	case v.last > raftid.Index(p.Match) && (v.inRound() || next <= stored):
		c.confirm(now, v)
		c.releaseClaim(now, v)
	case p.State == tracker.StateReplicate && next > stored && c.followers.flushed > 0:
		c.releaseClaim(now, v) // Raft has the rest in memory
		v.behind, v.liveAt = false, now
	case compacted && v.responsive(now) && (now.Before(v.snapshotAfter) || c.withholdsSnapshot(now, v)):
		c.releaseClaim(now, v)
	case v.responsive(now) && (compacted || p.State == tracker.StateReplicate && next <= stored && !c.refuses(v.id, next)):
		c.beginEntries(now, v, next)
	default:
		c.releaseClaim(now, v)
	}
	return nil
}

// confirm sends an empty append after the last entry sent. The follower accepts it if that entry
// has arrived and rejects it otherwise, so no entry is read again while it may be in flight.
func (c *Core) confirm(now time.Time, v *peerProgress) {
	if v.snapshot || now.Before(v.confirmAt) || !v.responsive(now) {
		return
	}
	v.confirmAt = now.Add(confirmInterval)
	m := &pb.Message{Type: pb.MsgApp.Enum(), Index: new(uint64(v.last)), LogTerm: new(v.lastTerm)}
	if t := v.fileTransfer; t.sendsFiles() {
		m.Index, m.LogTerm, m.Context = new(uint64(t.index)), new(t.term), fileNote{round: t.round}.encode()
	}
	c.sendCatchUp(v, m)
}

// beginEntries begins a round of the stored entries from next on.
func (c *Core) beginEntries(now time.Time, v *peerProgress, next raftid.Index) {
	log, stored := c.log, c.stableIndex()
	c.beginRound(now, v, 1, func(limit int) *round { return readRound(log, next, stored, limit) })
}

// beginRound starts read in the background, once the budget allows it. After a loss its limit is
// only least bytes, since the follower may be dropping everything.
func (c *Core) beginRound(now time.Time, v *peerProgress, least int, read func(limit int) *round) {
	k, urgent := &c.catchUp, c.writesDependOn(now, v)
	limit, backoff := roundBytes, maxLossBackoff
	if urgent {
		backoff = maxUrgentLossBackoff
	}
	if v.losses > 0 {
		limit = 1
		if v.losses > 1 && now.Sub(v.lostAt) < delay.Backoff(int(v.losses)-1, resendDelay, backoff) {
			return
		}
	}
	if v.claim == nil {
		if !c.grantRound(now, v) {
			return
		}
		v.claim = k.budget.claim(now, nodeOf(v.id), urgent, k)
	}
	if !k.budget.beginRead(now, v.claim, urgent) {
		return
	}

	// A window with room for only one round of full size would also have only one small round in flight.
	fullSize := urgent || k.budget.window-v.windowCut < 2*roundBytes
	v.reading, limit = true, min(max(min(limit, v.throttled.grant.bytes), least), k.budget.roundLimit(fullSize))
	budget, clock, claim, id := k.budget, k.clock, v.claim, v.id
	k.background(func() task {
		r := read(limit)
		budget.endRead(clock.Now(), claim, r.bytes)
		return func(time.Time) {
			if r.fileTransfer != nil && r.err != nil {
				k.jobFailed(r.err)
			}
			if v := c.followers.peer(id); v != nil && v.claim == claim {
				v.reading, v.read = false, r
				c.settleRound(v, r.bytes)
			} else { // the term has ended, or an earlier round was lost
				c.unpin(r.pinned)
			}
		}
	})
}

// awaitsReads reports whether a follower's next round waits for this node's disk, in its own read
// or behind those of other Raft groups. A wait behind rounds that the link does not deliver is not
// one.
func (c *Core) awaitsReads(v *peerProgress) bool {
	return v.claim != nil && !v.inRound() && c.catchUp.budget.reading(v.claim)
}

// writesDependOn reports whether writes wait for a follower, or are rejected until it has caught
// up.
func (c *Core) writesDependOn(now time.Time, v *peerProgress) bool {
	if v.learner || c.MajoritySuffices() && c.applied == c.lastIndex {
		return false
	}
	keepsUp := func(id uint64) bool {
		o := c.followers.peer(id)
		return id == uint64(c.id) || o != v && !o.behind && now.Sub(o.caughtUpAt) <= maxSilence
	}
	return !c.members.quorum(keepsUp) || v.staying && countVoters(c.members.Voters, keepsUp) < c.MinISR()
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
		if entries, err = log.ReadEntries(next, last+1, min(limit-r.bytes, maxMessageBytes)); err != nil {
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
func (c *Core) sendRound(now time.Time, v *peerProgress) error {
	r := v.read
	if r.fileTransfer != nil {
		c.sendParts(now, v, r)
		return nil
	}
	if c.othersHave(r.failedAt, r.err) { // send what precedes the entry, and back off
		r.err, v.losses, v.lostAt = nil, v.losses+1, now
	}
	if len(r.messages) > 0 && r.messages[0].GetType() == pb.MsgSnap && (c.withholdsSnapshot(now, v) || r.logStart > c.sm.LogStart()) {
		r.messages = nil // the read has skipped a corrupt snapshot
	}
	// A snapshot would overtake the entries in flight.
	if r.err != nil || len(r.messages) == 0 || r.messages[0].GetType() == pb.MsgSnap && v.inRound() {
		v.continues = false
		c.releaseClaim(now, v)
		return r.err
	}
	if r.pinned != nil {
		c.beginFileTransfer(now, v, r)
	}
	for _, m := range r.messages {
		v.recordSent(m)
		c.sendCatchUp(v, m)
	}
	v.final = r.final
	v.recordRound(now, r.messages[0].GetType() == pb.MsgApp && !r.final)
	return nil
}

// sendCatchUp completes m and sends it to a follower.
func (c *Core) sendCatchUp(v *peerProgress, m *pb.Message) {
	m.From, m.To, m.Term = new(uint64(c.id)), new(v.id), new(uint64(c.term))
	if m.GetType() == pb.MsgApp {
		m.Commit = new(uint64(c.applied))
	}
	switch {
	case c.shouldDrop(m):
	case c.catchUp.budget.bulk != nil:
		c.catchUp.out = append(c.catchUp.out, m)
	default:
		c.out = append(c.out, m)
	}
}

// withholdsSnapshot reports whether this leader has no whole copy for v: its prefix is corrupt, or
// its oldest valid snapshot is after both the log start offset and the clean point, because an
// older one is corrupt. With that snapshot, v would count as a whole copy without having the first
// records. Meanwhile this leader counts as Corrupt, so that another one takes over.
func (c *Core) withholdsSnapshot(now time.Time, v *peerProgress) bool {
	if c.retainedOffset() <= c.obsoleteBefore() && c.log.Prefix().Corruption() == nil {
		return false
	}
	c.catchUp.withheld = true
	if suppressed, ok := c.catchUp.lossLog.Allow(now); ok {
		c.logger.Warn("no valid snapshot at the log start offset; follower has to wait", "follower", nodeOf(v.id), "suppressed", suppressed)
	}
	return true
}

// retainedOffset returns the offset after the oldest valid snapshot, or 0 during an install.
func (c *Core) retainedOffset() batch.Offset {
	retained := c.log.RetainedFrom()
	for _, s := range c.log.Segments().Segments() {
		if s.First == retained {
			return s.FirstOffset
		}
	}
	return 0
}

// NeededCleanPoint returns the clean point that this leader needs before it can send a snapshot to
// a waiting follower, or 0. It is the start of a segment.
func (c *Core) NeededCleanPoint() batch.Offset {
	if !c.catchUp.withheld || c.retainedOffset() <= c.obsoleteBefore() {
		return 0
	}
	return c.retainedOffset()
}
