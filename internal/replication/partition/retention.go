package partition

import (
	"encoding/binary"
	"fmt"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// LogStart implements raftgroup.StateMachine. It returns the effective log start offset. After a
// restart the log may begin above the latest applied log start entry, until the newer one is
// replayed. A compacted prefix may even begin above the high watermark.
func (sm *stateMachine) LogStart() batch.Offset {
	return max(sm.logStart, min(sm.firstRetained, sm.highWatermark))
}

// retentionCheck is the argument of a scheduled raftgroup.TaskRetention.
type retentionCheck struct {
	limit batch.Offset
	// expired ends the batches of the prefix that are older than retention. Finding it takes a
	// read, which the loop must not wait for.
	expired   batch.Offset
	retention time.Duration
}

// checkRetention rolls the active segment if it is due. On a leader it also advances the log start
// offset past the records that exceed the retention time or size, at most to check.limit.
func (sm *stateMachine) checkRetention(now time.Time, check retentionCheck) {
	if sm.raft.Offline() != nil {
		return
	}
	segments, _ := storedRuns(sm.raft.Log())
	if sm.raft.Ready() {
		sm.findAppendTimes(now, segments)
		sm.appendTimes.date(now, sm.highWatermark, segments)
	}
	if sm.raft.Ready() && !sm.host.MetadataStale() {
		to := min(sm.settings.expiredBefore(now.UnixMilli(), segments), sm.highWatermark, check.limit)
		reason := sm.settings.expiryReason(now.UnixMilli(), segments, to)
		if expired := min(check.expired, check.limit); expired > to && check.retention == sm.settings.Retention {
			to, reason = expired, reasonTime
		}
		if postponed := sm.proposeLogStart(to, reason); postponed {
			sm.digestJob.retention = &check
		}
	}
	sm.recordAppendTime(now)
	if active := segments[len(segments)-1]; active.First <= sm.raft.Applied() && sm.rollDue(now, active) {
		sm.raft.RequestRoll()
	}
}

// rollDue reports whether the active segment is older than segment.ms. On a follower it is also due
// if the log start offset lies within it: the leader has deleted a segment that ends there, and the
// follower can do the same only after a roll. The same goes for the compaction target.
func (sm *stateMachine) rollDue(now time.Time, active seglog.SegmentInfo) bool {
	aged := sm.segmentAge.reached(sm.settings.SegmentAge, now, sm.logTime(now))
	return aged || sm.compaction.Target > active.FirstOffset ||
		sm.raft.TermStart() == 0 && sm.LogStart() > active.FirstOffset
}

// expiredBefore returns the offset after the oldest segments that exceed the retention time, at
// wall in Unix milliseconds, or the retention size. The segments must have been through
// appendTimes.date.
func (s *Settings) expiredBefore(wall int64, segments []seglog.SegmentInfo) batch.Offset {
	if s.Compaction.NoDelete {
		return 0
	}
	var bytes int64
	for _, segment := range segments {
		bytes += segment.Bytes
	}
	end := batch.Offset(0)
	for _, segment := range segments {
		empty := segment.NextOffset == segment.FirstOffset
		old := s.Retention >= 0 && segment.MaxTimestamp >= 0 && wall-segment.MaxTimestamp > s.Retention.Milliseconds()
		overLimit := s.RetentionBytes >= 0 && bytes-segment.Bytes >= s.RetentionBytes
		if !empty && !old && !overLimit {
			break
		}
		bytes -= segment.Bytes
		end = segment.NextOffset
	}
	return end
}

// deletion is a DeleteRecords call that waits for deletedBelow to reach before.
type deletion struct {
	before   batch.Offset
	fence    Fence // nil unless the copier asks
	done     func(start batch.Offset, err error)
	canceled func() bool // reports that the caller has stopped waiting
}

// deleteRecords advances the log start offset to d.before, or to the high watermark for -1. It
// completes d when that is durable, or immediately on an error.
func (sm *stateMachine) deleteRecords(d deletion) {
	if d.before == -1 {
		d.before = sm.highWatermark
	}
	switch err := sm.raft.CheckReady(); {
	case err != nil:
		sm.finishDeletion(d, err)
	case d.fence != nil && !d.fence():
		sm.finishDeletion(d, errFenced)
	case d.before < 0 || d.before > sm.highWatermark:
		sm.finishDeletion(d, fmt.Errorf("%w: %d, the high watermark is %d", ErrOutOfRange, d.before, sm.highWatermark))
	case d.before <= sm.deletedBelow():
		sm.finishDeletion(d, nil)
	default:
		sm.deletions = slices.DeleteFunc(sm.deletions, func(d deletion) bool { return d.canceled() })
		sm.deletions = append(sm.deletions, d)
		sm.proposeLogStart(0, reasonDeleteRecords)
	}
}

func (sm *stateMachine) finishDeletion(d deletion, err error) {
	start := sm.LogStart()
	sm.afterTurn = append(sm.afterTurn, func() { d.done(start, err) })
}

// failDeletions fails all waiting deletions.
func (sm *stateMachine) failDeletions(err error) {
	for _, d := range sm.deletions {
		sm.finishDeletion(d, err)
	}
	sm.deletions = nil
}

// proposeLogStart proposes to delete the records below the highest of to and the waiting deletions,
// unless such a proposal is in flight. Requests on a full disk therefore add at most one. It is
// postponed while batches below that offset lack their digests.
func (sm *stateMachine) proposeLogStart(to batch.Offset, reason string) (postponed bool) {
	// Retention also passes the empty segments that a loss leaves. That deletes no record, and does
	// not show that the lost ones would have expired.
	if to <= sm.LogStart() {
		to = 0
	}
	for _, d := range sm.deletions {
		if d.before > to {
			to, reason = d.before, reasonDeleteRecords
		}
	}
	inFlight := sm.proposedLogStart > sm.logStart || sm.proposedLost != sm.lost
	if sm.raft.CheckReady() != nil || inFlight {
		return false
	}
	if to > sm.LogStart() && sm.awaitDigests(to) {
		return true
	}

	// The lost range comes first. If only the log start were committed, retention would not repeat
	// the deletion.
	if rest := sm.lost.From(to); rest != sm.lost {
		sm.stageCommand(lostRangeCommand{rest})
	}
	if to > sm.LogStart() {
		sm.advance = sm.describeAdvance(to, reason)
		sm.stageCommand(logStartCommand{to})
	}
	sm.proposeStaged()
	return false
}

// logStartCommand advances the log start offset.
type logStartCommand struct{ offset batch.Offset }

func decodeLogStart(payload []byte) (command, error) {
	offset, err := decodeNumber(payload)
	return logStartCommand{batch.Offset(offset)}, err
}

func (logStartCommand) kind() seglog.Kind { return seglog.KindLogStart }

func (c logStartCommand) appendTo(dst []byte) []byte {
	return binary.BigEndian.AppendUint64(dst, uint64(c.offset))
}

func (c logStartCommand) addToPending(sm *stateMachine) {
	sm.proposedLogStart = c.offset
	sm.txns.pending.DropBefore(c.offset)
}

func (c logStartCommand) apply(sm *stateMachine, _ time.Time) error {
	if c.offset > sm.highWatermark {
		return &MismatchError{
			Detail: fmt.Sprintf("log start %d above the high watermark %d", c.offset, sm.highWatermark),
		}
	}
	sm.logStart = max(sm.logStart, c.offset)
	sm.txns.applied.DropBefore(c.offset)
	sm.offsetGaps.SetLogStart(c.offset)
	sm.appendTimes.recorded = sm.appendTimes.recorded.From(c.offset)
	sm.startMoved = true
	return nil
}

func (logStartCommand) withdrawn(sm *stateMachine, reason error) { sm.failDeletions(reason) }

// onLogStartMoved completes deletions and requests a segment sweep if the log start offset moved in
// this turn. The active segment cannot be deleted, so it is rolled if all its records are obsolete.
// A partition that still grows on a low disk cannot wait for that, and rolls it if any are.
func (sm *stateMachine) onLogStartMoved() {
	if !sm.startMoved {
		return
	}
	sm.startMoved = false
	sm.raft.RequestSweep()
	sm.deletions = slices.DeleteFunc(sm.deletions, func(d deletion) bool {
		reached := d.before <= sm.deletedBelow()
		if reached {
			sm.finishDeletion(d, nil)
		}
		return reached
	})
	if len(sm.deletions) > 0 {
		sm.raft.Defer(func(time.Time) { sm.proposeLogStart(0, reasonDeleteRecords) })
	}
	segments := sm.raft.Log().Segments().Segments()
	active := segments[len(segments)-1]
	reclaim := active.NextOffset <= sm.LogStart() || sm.host.DiskLow() && !sm.host.DiskFull()
	if min(active.NextOffset, sm.LogStart()) > active.FirstOffset && reclaim {
		sm.raft.RequestRoll()
	}
}

// The reasons for advancing the log start offset, as they are logged.
const (
	reasonTime          = "time"
	reasonSize          = "size"
	reasonDeleteRecords = "DeleteRecords"
)

// logStartAdvance describes a proposed log start offset. The log entry does not hold the reason, so
// only the leader that proposed it can log it.
type logStartAdvance struct {
	to     batch.Offset
	term   batch.Term
	reason string
	// segments and bytes count the segments and prefix files whose last records it deletes.
	segments int
	bytes    int64
}

// expiryReason returns reasonTime if the retention time alone expires the records below to, at wall
// in Unix milliseconds, and otherwise reasonSize.
func (s *Settings) expiryReason(wall int64, segments []seglog.SegmentInfo, to batch.Offset) string {
	byTime := Settings{Retention: s.Retention, RetentionBytes: -1}
	if byTime.expiredBefore(wall, segments) >= to {
		return reasonTime
	}
	return reasonSize
}

func (sm *stateMachine) describeAdvance(to batch.Offset, reason string) *logStartAdvance {
	a := &logStartAdvance{to: to, term: sm.raft.Term(), reason: reason}
	runs, _ := storedRuns(sm.raft.Log())
	for _, s := range runs {
		if s.NextOffset > s.FirstOffset && s.NextOffset > sm.LogStart() && s.NextOffset <= to {
			a.segments++
			a.bytes += s.Bytes
		}
	}
	return a
}

// reportDeleted logs a log start offset that this leader has proposed, once it is applied. Each
// replica removes the files soon afterwards.
func (r *Replica) reportDeleted() {
	switch a := r.sm.advance; {
	case a == nil || a.term != r.sm.raft.Term(): // the entry may have been truncated
	case a.to > r.sm.logStart:
		return
	case a.segments == 0:
		r.logger.Info("log start offset advanced", "reason", a.reason, "log_start_offset", int64(a.to))
	default:
		r.logger.Info("segments deleted", "reason", a.reason, "segments", a.segments, "bytes", a.bytes,
			"log_start_offset", int64(a.to))
	}
	r.sm.advance = nil
}
