package sharequeue

import (
	"cmp"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/share"
)

// plan is the offsets that a fetch is to read.
type plan struct {
	offsets share.Ranges
	// wanted is the number of records that they still lack.
	wanted int64
	// scans means that the keys are needed, and rescans that it is for a seeking key.
	scans, rescans bool
}

// planTurn returns what a fetch should read, unless it is Reserved. The plan may be empty.
//
// Returned records come first. After an outage there can be enough of them to keep all members busy for
// hours, so then every other turn leaves them out. Rescans get the turns in between.
func (q *queue) planTurn(now time.Time, s *session) plan {
	wanted := min(int64(s.fetch.MaxRecords), q.freeLocks())
	if wanted <= 0 || s.locks > 0 && s.lastAttempt {
		return plan{}
	}

	even := q.turns.count%2 == 0
	p := plan{wanted: wanted}
	if even && q.group.UnfinishedCount() > q.settings.MaxLocks {
		q.planNew(now, &p)
	}
	if len(p.offsets) == 0 {
		p.add(&q.pool.returned, q.readable())
		q.planNew(now, &p)
	}

	if q.mayScan(now) && (!even || len(p.offsets) == 0) {
		if r := q.nextRescan(); r.Len() > 0 {
			p.offsets = append(p.offsets, r)
			p.scans = true
			p.rescans = true
		}
	}

	p.merge()
	return p
}

// planNew adds records that have never been sent.
func (q *queue) planNew(now time.Time, p *plan) {
	p.add(&q.pool.fresh, q.readable())

	unread := q.unread()
	if p.wanted == 0 || unread.Len() == 0 {
		return
	}

	length := min(p.wanted, q.room())
	switch {
	case length <= 0:
		return
	case q.mayScan(now):
		length = max(length, q.cursors.forwardLength)
		p.scans = true
	case q.cursors != nil:
		return
	}

	unread.Next = unread.First + batch.Offset(min(length, unread.Len()))
	p.offsets = append(p.offsets, unread)
}

func (q *queue) mayScan(now time.Time) bool {
	return q.cursors != nil && !now.Before(q.cursors.notBefore)
}

// add adds the first available records of a part of the pool.
func (p *plan) add(part *offsetSet, readable share.Range) {
	for span := range part.In(readable) {
		if p.wanted == 0 {
			return
		}

		span.Next = span.First + batch.Offset(min(span.Len(), p.wanted))
		p.offsets = append(p.offsets, span.Range)
		p.wanted -= span.Len()
	}
}

// merge sorts the offsets, and joins the ranges that touch or overlap.
func (p *plan) merge() {
	slices.SortFunc(p.offsets, func(a, b share.Range) int { return cmp.Compare(a.First, b.First) })

	merged := p.offsets[:0]
	for _, r := range p.offsets {
		if last := len(merged) - 1; last >= 0 && r.First <= merged[last].Next {
			merged[last].Next = max(merged[last].Next, r.Next)
		} else {
			merged = append(merged, r)
		}
	}
	p.offsets = merged
}
