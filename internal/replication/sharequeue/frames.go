package sharequeue

import (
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

// frames takes a queue's changes to the log, and holds the requests that wait for their commit.
type frames struct {
	next frame
	// proposed has the frames in flight, oldest first. Requests and locks limit them.
	proposed []frame
}

// frame is the changes that are committed together, and what follows from their commit.
type frame struct {
	changes []sharestate.Change
	counts  [share.Outcomes]int64
	// firstDropped is the first record that counts as share.Dropped.
	firstDropped batch.Offset
	// waiters get nil after the commit, or share.ErrNotLeader and a zero time.
	waiters []func(now time.Time, err error)
}

func (f *frames) idle() bool { return len(f.next.changes) == 0 && len(f.proposed) == 0 }

// count adds to the outcomes of the next frame, which must have a change.
func (f *frames) count(outcome share.Outcome, records int64) { f.next.counts[outcome] += records }

// drop notes failed records that the next frame finishes without a dead letter.
func (f *frames) drop(r share.Range) {
	if f.next.counts[share.Dropped] == 0 {
		f.next.firstDropped = r.First
	}
	f.count(share.Dropped, r.Len())
}

// await calls done after the commit of the next frame, which must have a change.
func (f *frames) await(done func(now time.Time, err error)) {
	f.next.waiters = append(f.next.waiters, done)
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

	changes := q.frames.next.changes
	if last := len(changes) - 1; last >= 0 && changes[last].Next == r.First && changes[last].Value == to {
		changes[last].Next = r.Next
		return
	}
	q.frames.next.changes = append(changes, c)
}

// propose proposes the next frame, if it has any change. That may close the Leader.
func (q *queue) propose() {
	changes := q.frames.next.changes
	if len(changes) == 0 {
		return
	}

	q.frames.proposed = append(q.frames.proposed, q.frames.next)
	q.frames.next = frame{}
	q.leader.partition.Propose(sharestate.Frame{Position: share.Position{ID: q.group.ID}, Changes: changes}, q.committed)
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
	if dropped := f.counts[share.Dropped]; dropped > 0 {
		q.leader.logger.Warn("a share group has dropped failed records, because it has no dead-letter topic",
			"share_group", q.name, "records", dropped, "first_offset", int64(f.firstDropped))
	}

	for _, done := range f.waiters {
		done(now, nil)
	}

	if f.counts[share.Rejected]+f.counts[share.Exhausted] > 0 {
		q.post(func(time.Time) { q.letters.due = true })
	}
}
