// Package sharestate is the delivery state of a partition's share groups, as its log defines it. It
// is pure: every replica applies the same frames, and so has the same state.
//
// The state lists only what is unfinished. A group that has been sent offsets 0 to 9, and has
// accepted all but 4, has the next offset 10 and one unfinished record, 4, with a delivery count of
// 1. Who holds that record's lock is not stored; see package sharequeue.
//
// # Invariants
//
//  1. An offset that no frame names stays unfinished, so a lost frame skips no record.
//  2. Under one state ID, a record's status and delivery count never decrease. A frame that is
//     applied again therefore changes nothing.
//  3. Every frame can be applied to every state.
package sharestate

import (
	"cmp"
	"hash/fnv"
	"iter"
	"slices"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/gaps"
	"github.com/oncemq/oncemq/internal/kafka/share"
)

// Status is how far a record has come. The numbers are stored, and never change.
type Status uint8

// The statuses, in the order in which one may replace another.
const (
	// Open records can be delivered, unless they are locked.
	Open Status = iota
	// Rejected and Exhausted records await a dead letter.
	Rejected
	Exhausted
	Finished
)

// Record is the state of one offset.
type Record struct {
	Status Status
	Count  share.DeliveryCount
}

// Change raises the state of a range of offsets.
type Change = Span[Record]

// Group is the state of one share group.
type Group struct {
	Name string
	ID   share.StateID
	// Next is the first offset that no frame has named.
	Next batch.Offset

	unfinished Spans[Record] // all below Next
}

// NewGroup returns the state of a group that starts at a position. It ignores Deliveries that it cannot
// decode, which leaves their records unfinished.
func NewGroup(name string, p share.Position) *Group {
	g := &Group{Name: name, ID: p.ID, Next: p.Start}
	for _, c := range parseDeliveries(p.Deliveries) {
		g.Apply(c)
	}
	return g
}

// Position returns the state ID and the first offset that is not finished.
func (g *Group) Position() share.Position {
	for first := range g.unfinished.In(AllOffsets) {
		return share.Position{ID: g.ID, Start: first.First}
	}
	return share.Position{ID: g.ID, Start: g.Next}
}

// Unfinished yields the unfinished records of r that are below Next. The loop must not change g.
func (g *Group) Unfinished(r share.Range) iter.Seq[Span[Record]] { return g.unfinished.In(r) }

// UnfinishedCount returns the number of unfinished offsets below Next.
func (g *Group) UnfinishedCount() int64 { return g.unfinished.Offsets() }

// Backlog counts the unfinished records in a log's range of offsets, and those among them that await a
// dead letter. The latter also count below that range.
func (g *Group) Backlog(log share.Range, known gaps.List) (lag, deadLetters int64) {
	records := func(r share.Range) int64 {
		if r = r.Within(log); r.Len() == 0 {
			return 0
		}
		return known.Records(r.First, r.Next)
	}

	lag = records(share.Range{First: g.Next, Next: log.Next})
	for span := range g.Unfinished(AllOffsets) {
		if span.Value.Status == Open {
			lag += records(span.Range)
		} else {
			deadLetters += span.Len()
		}
	}
	return lag + deadLetters, deadLetters
}

// Apply makes one change. It does not affect records that are already finished.
func (g *Group) Apply(c Change) {
	if c.Next > g.Next {
		g.unfinished.Set(share.Range{First: g.Next, Next: c.Next}, Record{})
		g.Next = c.Next
	}

	if c.Value.Status == Finished {
		g.unfinished.Delete(c.Range)
		return
	}
	for _, old := range slices.Collect(g.unfinished.In(c.Range)) {
		g.unfinished.Set(old.Range, Record{
			Status: max(old.Value.Status, c.Value.Status),
			Count:  max(old.Value.Count, c.Value.Count),
		})
	}
}

// Uncount takes back the latest delivery of the records of r. No frame does that, so it is only for
// a leader's copy of the state.
func (g *Group) Uncount(r share.Range) {
	for _, span := range slices.Collect(g.unfinished.In(r)) {
		span.Value.Count--
		g.unfinished.Set(span.Range, span.Value)
	}
}

// Clone returns a copy that shares no memory with g.
func (g *Group) Clone() *Group {
	clone := *g
	clone.unfinished = g.unfinished.clone()
	return &clone
}

// State has all share groups of a partition. The zero value has none. A State is not safe for
// concurrent use.
type State struct {
	groups []*Group // ascending by name
}

// Groups returns the groups, ascending by name. The caller must not modify them.
func (s *State) Groups() []*Group { return s.groups }

// Find returns the group that has a state ID, or nil. The caller must not modify it.
func (s *State) Find(id share.StateID) *Group {
	for _, g := range s.groups {
		if g.ID == id {
			return g
		}
	}
	return nil
}

// Apply applies a frame. Changes under an unknown state ID are ignored: only an accepted loss can
// have removed their reset, and the group's next join repeats it.
func (s *State) Apply(f Frame) {
	if f.Group != "" {
		s.reset(f.Group, f.Position)
		return
	}

	if g := s.Find(f.ID); g != nil {
		for _, c := range f.Changes {
			g.Apply(c)
		}
	}
}

func (s *State) reset(name string, p share.Position) {
	at, found := slices.BinarySearchFunc(s.groups, name, func(g *Group, name string) int {
		return cmp.Compare(g.Name, name)
	})
	if found {
		s.groups = slices.Delete(s.groups, at, at+1)
	}
	if p.Exists() {
		s.groups = slices.Insert(s.groups, at, NewGroup(name, p))
	}
}

// Rewind makes s a state for a log that starts at offset start, and whose entries have led to s. It
// forgets the later offsets, which those entries name again. If the log were cut among them instead,
// new records at these offsets would count as finished.
func (s *State) Rewind(start batch.Offset) {
	for _, g := range s.groups {
		g.Next = min(g.Next, start)
		g.unfinished.Delete(share.Range{First: start, Next: AllOffsets.Next})
	}
}

// Clone returns a copy that shares no memory with s.
func (s *State) Clone() State {
	var clone State
	for _, g := range s.groups {
		clone.groups = append(clone.groups, g.Clone())
	}
	return clone
}

// Checksum returns a hash of the state, or 0 if it has no groups.
func (s *State) Checksum() uint64 {
	if len(s.groups) == 0 {
		return 0
	}

	h := fnv.New64a()
	_, _ = h.Write(s.AppendTo(nil)) // a hash never fails
	return h.Sum64()
}
