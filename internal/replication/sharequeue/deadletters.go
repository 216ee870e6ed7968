package sharequeue

import (
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/share"
	"github.com/oncemq/oncemq/internal/replication/sharestate"
)

const (
	// lettersPerWrite limits the records of one Host.WriteDeadLetters.
	lettersPerWrite = 500
	// letterPause is how long a queue waits after dead letters could not be written.
	letterPause = time.Second
)

// letters tracks the writing of a queue's dead letters.
type letters struct {
	// due means that records may await a dead letter.
	due       bool
	inFlight  bool
	notBefore time.Time
}

// fail has records await their dead letters if the group has a topic for those, and otherwise gives them
// up at once.
func (q *queue) fail(r share.Range, status sharestate.Status) {
	if q.settings.DeadLetterTopic == "" {
		q.giveUp(r, true)
		return
	}
	q.update(r, func(failed *sharestate.Record) { failed.Status = status })
}

// giveUp ends the attempts at failed records. It holds the keys of heads, and finishes all others. Those
// count as dropped if they have no dead letter.
func (q *queue) giveUp(r share.Range, withoutLetter bool) {
	for _, span := range slices.Collect(q.group.Unfinished(r)) {
		if span.Value.Key != share.NoKey {
			q.hold(span)
			continue
		}

		q.change(span.Range, finished)
		if withoutLetter {
			q.frames.drop(span.Range)
		}
	}
}

// writeDeadLetters starts a write if one is due and none is in flight.
func (q *queue) writeDeadLetters(now time.Time) {
	if !q.letters.due || q.letters.inFlight {
		return
	}
	if now.Before(q.letters.notBefore) {
		q.wakeAt(now, q.letters.notBefore)
		return
	}

	failed := q.awaitingLetters()
	switch {
	case len(failed) == 0:
		q.letters.due = false
	case !q.mayWrite(len(failed)):
		q.letters.notBefore = now.Add(letterPause)
		q.wakeAt(now, q.letters.notBefore)
	case q.settings.DeadLetterTopic == "":
		for _, f := range failed {
			q.giveUp(f.Range, true)
		}
		q.wakeAt(now, now)
	default:
		q.startLetters(failed)
	}
}

func (q *queue) startLetters(failed []share.Failed) {
	q.letters.inFlight = true
	group := q.group
	request := share.DeadLetters{Group: q.name, ID: group.ID, Topic: q.settings.DeadLetterTopic, Records: failed}

	q.leader.host.WriteDeadLetters(request, func(written batch.Offset, err error) {
		q.post(func(now time.Time) {
			q.letters.inFlight = false

			var records int64
			if q.group == group && q.mayWrite(len(failed)) {
				records = q.finishFailed(failed, written)
			}
			if records > 0 {
				q.frames.count(share.DeadLettered, records)
			}
			if err != nil || records == 0 {
				q.letters.notBefore = now.Add(letterPause)
			}
		})
	})
}

// awaitingLetters returns the first records that await a dead letter. It leaves out those whose
// failure is not committed, because another leader could still deliver them.
func (q *queue) awaitingLetters() (failed []share.Failed) {
	if q.group == nil || q.group.AwaitingDeadLetters() == 0 {
		return nil
	}
	committed := q.leader.partition.Committed().Find(q.group.ID)
	if committed == nil {
		return nil
	}

	room := min(lettersPerWrite, q.group.AwaitingDeadLetters())
	for stored := range committed.Unfinished(sharestate.AllOffsets) {
		if !stored.Value.Status.AwaitsDeadLetter() {
			continue
		}
		cause := share.Rejected
		if stored.Value.Status == sharestate.Exhausted {
			cause = share.Exhausted
		}

		// A frame in flight may have given up some of them.
		for span := range q.group.Unfinished(stored.Range) {
			r := span.Value
			if !r.Status.AwaitsDeadLetter() {
				continue
			}

			span.Next = span.First + batch.Offset(min(span.Len(), room))
			failed = append(failed, share.Failed{Range: span.Range, Count: r.Count, Cause: cause, Holds: r.Key != share.NoKey, Retries: r.Retries})
			if room -= span.Len(); room == 0 {
				return failed
			}
		}
	}
	return failed
}

// finishFailed gives up the failed records below an offset, and returns their number.
func (q *queue) finishFailed(failed []share.Failed, below batch.Offset) (records int64) {
	for _, f := range failed {
		if r := f.Within(share.Range{Next: below}); r.Len() > 0 {
			q.giveUp(r, false)
			records += r.Len()
		}
	}
	return records
}
