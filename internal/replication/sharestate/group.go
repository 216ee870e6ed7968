package sharestate

import (
	"iter"
	"slices"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/gaps"
	"github.com/oncemq/oncemq/internal/kafka/share"
)

// Status is how far a record has come. The numbers are stored, and never change.
type Status uint8

// The statuses. Up to Finished, they are in the order in which one may replace another.
const (
	// Open records can be delivered, unless they are locked or delayed.
	Open Status = iota
	// Rejected and Exhausted records await a dead letter.
	Rejected
	Exhausted
	Finished
	// Held is a key's head that has failed, and waits for an operator.
	Held
	// Seeking is a finished head whose successor has yet to be found. It only keeps the key's cursor.
	Seeking
	statuses
)

// AwaitsDeadLetter reports whether s is Rejected or Exhausted.
func (s Status) AwaitsDeadLetter() bool { return s == Rejected || s == Exhausted }

// Record is the state of one offset.
type Record struct {
	Status Status
	Count  share.DeliveryCount
	// Retries is how often an operator has reopened the record after it was held.
	Retries uint32
	// Returned is when the latest attempt at an open record has failed, in Unix milliseconds, or 0.
	Returned int64
	Cursor
}

// Cursor makes a record the head of a key in an ordered group. The key's later records below
// Group.Next are unfinished, although the state does not list them.
type Cursor struct {
	Key share.KeyHash
	// Last is the highest offset that one of those records may have, or 0 if there is none.
	Last batch.Offset
	// Waiting is their number. It is only for display, because it may include deleted ones.
	Waiting int64
}

// Change is the new state of a range of offsets.
type Change = Span[Record]

// Group is the state of one share group.
type Group struct {
	Name string
	ID   share.StateID
	// Next is the first offset that no frame has named or passed.
	Next batch.Offset
	// Secret exists if the group is ordered. number is then that of its latest frame.
	Secret share.Secret
	number uint64

	unfinished Spans[Record] // all below Next
	// byStatus counts the offsets of unfinished, and waiting adds up their Cursor.Waiting.
	byStatus [statuses]int64
	waiting  int64
}

// NewGroup returns the state of a group that starts at a position. It ignores Deliveries that it cannot
// use, which leaves their records unfinished.
func NewGroup(name string, p share.Position) *Group {
	g := &Group{Name: name, ID: p.ID, Next: p.Start}
	secret, changes := parseDeliveries(p.Deliveries)

	// Cursors do not know the keys of earlier records, and a later start would skip their successors. So
	// they apply whole or not at all.
	if secret.Exists() {
		if p.Start < changes[0].First {
			return g
		}
		g.Next = changes[len(changes)-1].Next
		g.setOrder(secret)
	}

	for _, c := range changes {
		g.Apply(c)
	}
	return g
}

// Position returns the state ID and the first offset that the state lists, or Next. All offsets below
// it are finished.
func (g *Group) Position() share.Position {
	for first := range g.unfinished.In(AllOffsets) {
		return share.Position{ID: g.ID, Start: first.First}
	}
	return share.Position{ID: g.ID, Start: g.Next}
}

// Unfinished yields the listed records of r. The loop must not change g.
func (g *Group) Unfinished(r share.Range) iter.Seq[Span[Record]] { return g.unfinished.In(r) }

// Record returns the state of an offset, and whether it is listed.
func (g *Group) Record(offset batch.Offset) (Record, bool) { return g.unfinished.At(offset) }

// UnfinishedCount returns the number of listed offsets.
func (g *Group) UnfinishedCount() int64 { return g.unfinished.Offsets() }

// AwaitingDeadLetters returns the number of records that await a dead letter.
func (g *Group) AwaitingDeadLetters() int64 { return g.byStatus[Rejected] + g.byStatus[Exhausted] }

// Waiting returns the number of records that wait behind the heads of their keys.
func (g *Group) Waiting() int64 { return g.waiting }

// Backlog counts the unfinished records in a log's range of offsets, and those among them that await a
// dead letter. The latter, and held heads, also count below that range.
func (g *Group) Backlog(log share.Range, known gaps.List) (lag, deadLetters int64) {
	records := func(r share.Range) int64 {
		if r = r.Within(log); r.Len() == 0 {
			return 0
		}
		return known.Records(r.First, r.Next)
	}

	lag = records(share.Range{First: g.Next, Next: log.Next})
	for span := range g.Unfinished(AllOffsets) {
		lag += WaitingIn(log, span)
		if span.Value.Status == Open {
			lag += records(span.Range)
		}
	}

	deadLetters = g.AwaitingDeadLetters()
	return lag + g.byStatus[Held] + deadLetters, deadLetters
}

// Holds counts the held keys, and the records that wait behind them in a log's range of offsets.
func (g *Group) Holds(log share.Range) (held, blocked int64) {
	if g.byStatus[Held] == 0 {
		return 0, 0
	}

	for span := range g.Unfinished(AllOffsets) {
		if span.Value.Status == Held {
			blocked += WaitingIn(log, span)
		}
	}
	return g.byStatus[Held], blocked
}

// WaitingIn returns how many records wait behind a head, but not more than a log's range of offsets can
// still have.
func WaitingIn(log share.Range, head Span[Record]) int64 {
	behind := share.Range{First: head.Next, Next: head.Value.Last + 1}
	return min(head.Value.Waiting, behind.Within(log).Len())
}

// Apply makes one change. In an ordered group, that replaces the state of offsets below Next. In
// others, it only raises their state, and so does not affect finished records.
func (g *Group) Apply(c Change) {
	if g.Secret.Exists() {
		g.put(c)
		return
	}

	if c.Next > g.Next {
		g.put(Change{Range: share.Range{First: g.Next, Next: c.Next}})
		g.Next = c.Next
	}

	if c.Value.Status == Finished {
		g.put(c)
		return
	}
	for _, span := range slices.Collect(g.unfinished.In(c.Range)) {
		span.Value = raise(span.Value, c.Value)
		g.put(span)
	}
}

// raise returns the later state of a record in a group that is not ordered.
func raise(a, b Record) Record {
	r := Record{Status: max(a.Status, b.Status), Count: max(a.Count, b.Count)}
	for _, known := range [...]Record{a, b} {
		if r.Status == Open && known.Count == r.Count {
			r.Returned = max(r.Returned, known.Returned)
		}
	}
	return r
}

// put replaces the state of some offsets.
func (g *Group) put(c Change) {
	forget := func(offsets int64, old *Record) { g.tally(-offsets, old) }
	if c.Value.Status == Finished {
		g.unfinished.cut(c.Range, forget)
		return
	}

	g.unfinished.replace(c.Range, c.Value, forget)
	g.tally(c.Len(), &c.Value)
}

func (g *Group) tally(offsets int64, r *Record) {
	g.byStatus[r.Status] += offsets
	g.waiting += offsets * r.Waiting
}

// Uncount takes back the latest delivery of the records of r. It is only for a leader's copy of the
// state.
func (g *Group) Uncount(r share.Range) {
	for _, span := range slices.Collect(g.unfinished.In(r)) {
		span.Value.Count--
		g.put(span)
	}
}

// rewind implements State.Rewind.
func (g *Group) rewind(start batch.Offset) {
	g.Next = min(g.Next, start)
	g.put(Change{Range: share.Range{First: start, Next: AllOffsets.Next}, Value: Record{Status: Finished}})
	if g.Secret.Exists() {
		g.rewindCursors(start)
	}
}

// Clone returns a copy that shares no memory with g.
func (g *Group) Clone() *Group {
	clone := *g
	clone.unfinished = g.unfinished.clone()
	return &clone
}
