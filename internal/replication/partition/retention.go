package partition

import (
	"encoding/binary"
	"fmt"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// start implements machine: the effective log start. The log may begin above the newest log start entry that is applied:
// at a restart that entry may be still to come.
func (p *stateMachine) LogStart() batch.Offset { return max(p.logStart, p.firstRetained) }

// retain moves the log start up behind the segments that are too old, or too much, at most to limit, and ends the active
// segment when it is old enough.
func (p *stateMachine) applyRetention(now time.Time, limit batch.Offset) {
	if p.CheckReady() != nil {
		return
	}
	segments := p.Log().Segments().Segments()
	if !p.host.MetadataStale() {
		p.proposeLogStart(min(p.settings.expiredBefore(now.UnixMilli(), segments), p.highWatermark, limit))
	}
	active := segments[len(segments)-1]
	aged := p.segmentClock >= 0 && p.logTime(now)-p.segmentClock >= p.settings.SegmentAge.Milliseconds()
	if aged && active.First <= p.Applied() {
		p.RequestRoll()
	}
}

// spent returns the offset behind the oldest segments that nobody wants any more, by the wall clock in milliseconds and by
// the bytes that they have together. Segments without a timestamp are not old, whatever the clock says.
func (s *Settings) expiredBefore(wall int64, segments []seglog.SegmentInfo) batch.Offset {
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

// deletion is somebody who waits for the log start to come to an offset.
type deletion struct {
	before   batch.Offset
	done     func(start batch.Offset, err error)
	canceled func() bool // nobody listens any more
}

// deleteRecords moves the log start up to d.before, -1 for the high watermark, and answers when that is durable, or at
// once when it cannot be.
func (p *stateMachine) deleteRecords(d deletion) {
	if d.before == -1 {
		d.before = p.highWatermark
	}
	switch err := p.CheckReady(); {
	case err != nil:
		p.finishDeletion(d, err)
	case d.before < 0 || d.before > p.highWatermark:
		p.finishDeletion(d, fmt.Errorf("%w: %d, the high watermark is %d", ErrOutOfRange, d.before, p.highWatermark))
	case d.before <= p.LogStart():
		p.finishDeletion(d, nil)
	default:
		p.deletions = slices.DeleteFunc(p.deletions, func(d deletion) bool { return d.canceled() })
		p.deletions = append(p.deletions, d)
		p.proposeLogStart(0)
	}
}

func (p *stateMachine) finishDeletion(d deletion, err error) {
	start := p.LogStart()
	p.afterTurn = append(p.afterTurn, func() { d.done(start, err) })
}

// endDeletions ends those who wait in vain.
func (p *stateMachine) failDeletions(err error) {
	for _, d := range p.deletions {
		p.finishDeletion(d, err)
	}
	p.deletions = nil
}

// moveStart proposes a log start entry for the highest offset that is wanted, by the deletions or as to, unless one is on
// its way: so there is no more than one, however many ask while the disk is full.
func (p *stateMachine) proposeLogStart(to batch.Offset) {
	for _, d := range p.deletions {
		to = max(to, d.before)
	}
	if p.CheckReady() != nil || p.proposedLogStart > p.logStart || to <= p.LogStart() {
		return
	}
	p.stageCommand(binary.BigEndian.AppendUint64(nil, uint64(to)), command{kind: seglog.KindLogStart, logStart: to})
	p.proposeStaged()
}

// followStart does what follows when the log start has moved in this turn: it answers deletions, and has segments removed.
// The active one cannot be: when it holds nothing but what lies below the log start, it is ended.
func (p *stateMachine) onLogStartMoved() {
	if !p.startMoved {
		return
	}
	p.startMoved = false
	p.RequestSweep()
	p.deletions = slices.DeleteFunc(p.deletions, func(d deletion) bool {
		reached := d.before <= p.LogStart()
		if reached {
			p.finishDeletion(d, nil)
		}
		return reached
	})
	if len(p.deletions) > 0 {
		p.Defer(func(time.Time) { p.proposeLogStart(0) })
	}
	segments := p.Log().Segments().Segments()
	active := segments[len(segments)-1]
	if active.NextOffset > active.FirstOffset && active.NextOffset <= p.LogStart() {
		p.RequestRoll()
	}
}
