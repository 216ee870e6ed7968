// Package sharestate is the delivery state of a partition's share groups, as its log defines it. It
// is pure: every replica applies the same frames, and so has the same state.
//
// The state lists only what is unfinished. A group that has been sent offsets 0 to 9, and has
// accepted all but 4, has the next offset 10 and one unfinished record, 4, with a delivery count of
// 1. Who holds that record's lock is not stored; see package sharequeue.
//
// An ordered group lists only each key's head, with a Cursor that stands for the key's later records.
// So its state grows with the unfinished keys, and not with their backlog; see ordered.go.
//
// # Invariants
//
//  1. A lost frame skips no record. An offset that no frame names stays unfinished, and an ordered
//     group ignores the frames after a lost one.
//  2. A frame that is applied again changes nothing. It can only raise a record's status and delivery
//     count, or in an ordered group it has an outdated number.
//  3. Every frame can be applied to every state.
package sharestate

import (
	"cmp"
	"hash/fnv"
	"slices"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/share"
)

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
		g.applyFrame(f)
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
		g.rewind(start)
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
