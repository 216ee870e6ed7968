package sharequeue

import (
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/share"
	"github.com/oncemq/oncemq/internal/replication/sharestate"
)

// About the bytes on disk of a frame without changes, and of one change.
const (
	frameBytes  = 96
	changeBytes = 12
)

// finished is the state of an offset that the group never gets again.
var finished = sharestate.Record{Status: sharestate.Finished}

// frames takes a queue's changes to the log, and holds the requests that wait for their commit.
type frames struct {
	next frame
	// proposed has the frames in flight, oldest first. Requests and locks limit them.
	proposed []frame
}

// frame is the changes that are committed together, and what follows from their commit.
type frame struct {
	// changes is for a group that is not ordered. The frame of an ordered one has the latest state of the
	// changed offsets, and passes means that it moves Next.
	changes []sharestate.Change
	changed sharestate.Spans[struct{}]
	passes  bool

	counts [share.Outcomes]int64
	// firstDropped is the first record that counts as share.Dropped, and firstDeleted is at or near the
	// first that counts as share.Deleted.
	firstDropped, firstDeleted batch.Offset
	// waiters get nil after the commit, or share.ErrNotLeader and a zero time.
	waiters []func(now time.Time, err error)
}

func (f *frame) empty() bool { return len(f.changes) == 0 && f.changed.Offsets() == 0 && !f.passes }

func (f *frames) idle() bool { return f.next.empty() && len(f.proposed) == 0 }

// count adds to the outcomes of the next frame, which must have a change.
func (f *frames) count(outcome share.Outcome, records int64) { f.next.counts[outcome] += records }

// drop notes failed records that the next frame finishes without a dead letter.
func (f *frames) drop(r share.Range) {
	if f.next.counts[share.Dropped] == 0 {
		f.next.firstDropped = r.First
	}
	f.count(share.Dropped, r.Len())
}

// countDeleted notes records that the next frame finishes because they are no longer in the log.
func (f *frames) countDeleted(first batch.Offset, records int64) {
	if f.next.counts[share.Deleted] == 0 {
		f.next.firstDeleted = first
	}
	f.count(share.Deleted, max(records, 0))
}

// await calls done after the commit of the next frame, which must have a change.
func (f *frames) await(done func(now time.Time, err error)) {
	f.next.waiters = append(f.next.waiters, done)
}

// awaitAll calls done once all changes so far are committed, possibly within the call.
func (f *frames) awaitAll(done func(now time.Time, err error)) {
	switch last := len(f.proposed) - 1; {
	case !f.next.empty():
		f.await(done)
	case last >= 0:
		f.proposed[last].waiters = append(f.proposed[last].waiters, done)
	default:
		done(time.Time{}, nil)
	}
}

// abandon tells the waiters that this leader will not learn of their commits.
func (f *frames) abandon() {
	for _, abandoned := range append(f.proposed, f.next) {
		for _, done := range abandoned.waiters {
			done(time.Time{}, share.ErrNotLeader)
		}
	}
	*f = frames{}
}

// mayWrite reports whether the queue may make a number of changes now.
func (q *queue) mayWrite(changes int) bool {
	p := q.leader.partition
	return !p.MetadataStale() && p.ClaimSpace(frameBytes+changes*changeBytes)
}

// change applies a change to the queue's state, and adds it to the next frame.
func (q *queue) change(r share.Range, to sharestate.Record) {
	c := sharestate.Change{Range: r, Value: to}
	q.group.Apply(c)
	if q.cursors != nil {
		q.frames.next.changed.Set(r, struct{}{})
		return
	}

	changes := q.frames.next.changes
	if last := len(changes) - 1; last >= 0 && changes[last].Next == r.First && changes[last].Value == to {
		changes[last].Next = r.Next
		return
	}
	q.frames.next.changes = append(changes, c)
}

// update changes the listed records of r, and keeps the fields that edit leaves alone.
func (q *queue) update(r share.Range, edit func(*sharestate.Record)) {
	for _, span := range slices.Collect(q.group.Unfinished(r)) {
		edit(&span.Value)
		q.change(span.Range, span.Value)
	}
}

// pass raises an ordered group's Next. The offsets below it are finished unless they are heads, or wait
// behind one.
func (q *queue) pass(next batch.Offset) {
	if next > q.group.Next {
		q.group.Next = next
		q.frames.next.passes = true
	}
}

// propose proposes the next frame, if it has any change. That may close the Leader.
func (q *queue) propose() {
	next := q.frames.next
	if next.empty() {
		return
	}

	f := sharestate.Frame{Position: share.Position{ID: q.group.ID}, Changes: next.changes}
	if q.cursors != nil {
		f = q.group.NumberedFrame(&next.changed)
	}

	q.frames.proposed = append(q.frames.proposed, next)
	q.frames.next = frame{}
	q.leader.partition.Propose(f, q.committed)
}

// committed completes the oldest frame in flight. It runs between steps, and so writes nothing.
func (q *queue) committed(now time.Time) {
	f := q.frames.proposed[0]
	q.frames.proposed[0] = frame{}
	q.frames.proposed = q.frames.proposed[1:]

	for outcome, records := range f.counts {
		if records > 0 {
			q.leader.host.Count(q.name, share.Outcome(outcome), records)
		}
	}
	q.logLosses(now, &f)

	for _, done := range f.waiters {
		done(now, nil)
	}

	if f.counts[share.Rejected]+f.counts[share.Exhausted] > 0 {
		q.post(func(time.Time) { q.letters.due = true })
	}
}

// logLosses logs the records that a committed frame has finished without a member or a dead letter.
func (q *queue) logLosses(now time.Time, f *frame) {
	l := q.leader
	if dropped := f.counts[share.Dropped]; dropped > 0 {
		l.logger.Warn("a share group has dropped failed records, because it has no dead-letter topic",
			"share_group", q.name, "records", dropped, "first_offset", int64(f.firstDropped))
	}

	// In a compacted topic, every fetch can find some.
	deleted := f.counts[share.Deleted]
	if deleted == 0 {
		return
	}
	if suppressed, ok := q.deletedLog.Allow(now); ok {
		l.logger.Warn("records were deleted before a share group finished them", "share_group", q.name, "records", deleted,
			"first_offset", int64(f.firstDeleted), "log_start_offset", int64(l.log.Start), "suppressed", suppressed)
	}
}
