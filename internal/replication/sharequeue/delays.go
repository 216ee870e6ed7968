package sharequeue

import (
	"container/heap"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/share"
	"github.com/oncemq/oncemq/internal/replication/sharestate"
)

// The state has the time at which a record's attempt has failed, and its delay follows from that time and
// the settings. So a new leader continues the delays, and a changed backoff also ends those that a
// mistaken one has started. No request waits for the frame with that time. If it is lost, the delay starts
// again.

// delays has the records that wait for their next attempt. It implements heap.Interface.
type delays struct {
	origin  time.Time
	records []delayed
	// notBefore keeps the steps that end delays expiryPause apart.
	notBefore time.Time
}

type delayed struct {
	offset batch.Offset
	end    time.Duration // since delays.origin
}

func (d *delays) Len() int           { return len(d.records) }
func (d *delays) Less(i, j int) bool { return d.records[i].end < d.records[j].end }
func (d *delays) Swap(i, j int)      { d.records[i], d.records[j] = d.records[j], d.records[i] }
func (d *delays) Push(r any)         { d.records = append(d.records, r.(delayed)) }

func (d *delays) Pop() any {
	r := d.records[len(d.records)-1]
	d.records = d.records[:len(d.records)-1]
	if len(d.records) == 0 {
		d.records = nil // so that an outage does not leave its memory behind
	}
	return r
}

// nextEnd returns when to end delays next, or zero if there is none.
func (d *delays) nextEnd() time.Time {
	if len(d.records) == 0 {
		return time.Time{}
	}
	return d.origin.Add(max(d.records[0].end, d.notBefore.Sub(d.origin)))
}

// startDelay handles unlocked records whose attempt has failed just now.
func (q *queue) startDelay(now time.Time, span sharestate.Change) {
	if q.settings.Backoff.After(span.Value.Count) == 0 {
		q.makeAvailable(span.Range, span.Value.Count)
		return
	}

	// The time is rounded up, so that no later leader shortens the delay.
	span.Value.Returned = max(q.leader.host.Time().Add(time.Millisecond-1).UnixMilli(), 1)
	if q.settings.StoresDelays && q.mayWrite(1) {
		q.change(span.Range, span.Value)
	}
	q.delay(now, span, 0)
}

// resumeDelay handles unlocked records whose attempt has failed at their stored time. If that is in the
// future, a clock is wrong, and they wait no longer than one whole delay.
func (q *queue) resumeDelay(now time.Time, span sharestate.Change) {
	q.delay(now, span, max(q.leader.host.Time().Sub(time.UnixMilli(span.Value.Returned)), 0))
}

// delay adds records to the pool, a part of whose delay has elapsed.
func (q *queue) delay(now time.Time, span sharestate.Change, elapsed time.Duration) {
	backoff := q.settings.Backoff
	shortest := backoff.After(span.Value.Count)
	d := &q.pool.delays

	for offset := span.First; offset < span.Next; offset++ {
		jitter := time.Duration(float64(shortest) * backoff.Jitter * fraction(offset, span.Value.Returned))
		if left := shortest + jitter - elapsed; left > 0 {
			heap.Push(d, delayed{offset: offset, end: now.Sub(d.origin) + left})
		} else {
			q.makeAvailable(only(offset), span.Value.Count)
		}
	}
}

// fraction returns a number from 0 to 1 that every leader computes alike. Multiples of the golden ratio
// spread evenly.
func fraction(offset batch.Offset, returned int64) float64 {
	const goldenRatio = 0x9e3779b97f4a7c15 // its fractional part, times 2^64
	return float64((uint64(offset)+uint64(returned))*goldenRatio>>11) / (1 << 53)
}

// endDelays makes the records available whose delay is over.
func (q *queue) endDelays(now time.Time) {
	d := &q.pool.delays
	if len(d.records) == 0 || now.Before(d.nextEnd()) {
		return
	}

	for len(d.records) > 0 && d.records[0].end <= now.Sub(d.origin) {
		offset := heap.Pop(d).(delayed).offset
		r, _ := q.group.Record(offset)
		q.makeAvailable(only(offset), r.Count)
	}
	d.notBefore = now.Add(expiryPause)
}

// only returns the range of one offset.
func only(offset batch.Offset) share.Range { return share.Range{First: offset, Next: offset + 1} }
