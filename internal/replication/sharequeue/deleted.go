package sharequeue

import (
	"slices"

	"github.com/oncemq/oncemq/internal/kafka/share"
)

// This file finishes the offsets that have no record to deliver, and counts the records that retention,
// DeleteRecords or compaction has removed before the group could finish them.

// finishDeleted finishes the available records below the log start offset. Locked ones stay, because
// their members can still acknowledge them, and so do held ones, which must still hold up their keys.
func (q *queue) finishDeleted() {
	l := q.leader
	if q.group == nil || q.group.Position().Start >= l.log.Start {
		return
	}

	listed := q.available(share.Range{Next: min(l.log.Start, q.group.Next)})
	unread := share.Range{First: q.group.Next, Next: l.log.Start}
	searches := 0
	if q.cursors != nil && q.cursors.logStart != l.log.Start {
		searches = len(q.cursors.seeking)
	}
	if len(listed)+searches == 0 && unread.Len() == 0 || !q.mayWrite(len(listed)+searches+1) {
		return
	}

	for _, r := range listed {
		q.finishMissing(r)
		q.frames.countDeleted(r.First, l.records(r.Range))
	}

	if q.cursors != nil {
		q.cursors.logStart = l.log.Start
		q.endSearches()
		q.pass(l.log.Start)
	} else if unread.Len() > 0 {
		q.finish(unread)
	}
	q.frames.countDeleted(unread.First, l.records(unread))
}

// finishGap finishes the available offsets in a range that a read has found without records.
func (q *queue) finishGap(gap share.Range) {
	if gap.Len() == 0 {
		return
	}

	for _, r := range q.available(gap.Within(q.readable())) {
		q.finishMissing(r)
		q.countCompacted(r.Range)
	}
}

// finishMissing finishes available offsets that have no record. A head that an operator has reopened is held
// again instead, because that operator expects it to be processed before its key continues.
func (q *queue) finishMissing(r share.Acquired) {
	q.takeAvailable(r)
	if q.cursors == nil {
		q.finish(r.Range)
		return
	}

	for _, head := range slices.Collect(q.group.Unfinished(r.Range)) {
		if head.Value.Retries > 0 {
			q.hold(head)
		} else {
			q.finish(head.Range)
		}
	}
}

// countCompacted counts the records that compaction has removed from unfinished offsets without records.
// The others are transaction markers, aborted records and dropped duplicates.
func (q *queue) countCompacted(gap share.Range) {
	l := q.leader
	q.frames.countDeleted(gap.First, l.records(gap.Within(share.Range{Next: l.log.Compacted})))
}
