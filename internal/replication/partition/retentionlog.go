package partition

import (
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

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

func (p *stateMachine) describeAdvance(to batch.Offset, reason string) *logStartAdvance {
	a := &logStartAdvance{to: to, term: p.raft.Term(), reason: reason}
	runs, _ := storedRuns(p.raft.Log())
	for _, s := range runs {
		if s.NextOffset > s.FirstOffset && s.NextOffset > p.LogStart() && s.NextOffset <= to {
			a.segments++
			a.bytes += s.Bytes
		}
	}
	return a
}

// reportDeleted logs a log start offset that this leader has proposed, once it is applied. Each
// replica removes the files soon afterwards.
func (p *Replica) reportDeleted() {
	switch a := p.sm.advance; {
	case a == nil || a.term != p.sm.raft.Term(): // the entry may have been truncated
	case a.to > p.sm.logStart:
		return
	case a.segments == 0:
		p.logger.Info("log start offset advanced", "reason", a.reason, "log_start_offset", int64(a.to))
	default:
		p.logger.Info("segments deleted", "reason", a.reason, "segments", a.segments, "bytes", a.bytes,
			"log_start_offset", int64(a.to))
	}
	p.sm.advance = nil
}
