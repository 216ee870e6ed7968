package sharestate

import (
	"encoding/binary"
	"hash/fnv"
	"slices"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/share"
)

// The frames of an ordered group depend on each other. Suppose that one frame gives a key a cursor at
// offset 10, and that the next passes over the key's record at 12. Without the first, the second would
// finish both records. So these frames are numbered, and a group ignores one that is not its next. After
// a lost frame, the leader therefore continues from the state before it.

// Ordering is the part of a Frame that concerns ordered groups.
type Ordering struct {
	Step Step
	// Next is the group's Next after the frame.
	Next batch.Offset
	// Number is set for Numbered, and Secret for a Switch to an ordered group.
	Number uint64
	Secret share.Secret
}

// Step says what a frame does with an ordered group.
type Step uint8

// The values of Step.
const (
	// Unordered frames do not affect it.
	Unordered Step = iota
	// Numbered frames move Next, and have changes below it.
	Numbered
	// Switch begins or ends the order of a group that has finished everything below Next.
	Switch
)

// applyFrame applies a frame that is not a reset.
func (g *Group) applyFrame(f Frame) {
	switch {
	case f.Step == Switch:
		if g.UnfinishedCount() == 0 && g.Next == f.Next && g.Secret.Exists() != f.Secret.Exists() {
			g.setOrder(f.Secret)
		}
		return
	case g.Secret.Exists() != (f.Step == Numbered):
		return
	case f.Step == Numbered:
		if f.Number != g.number+1 {
			return
		}
		g.number++
		g.Next = max(g.Next, f.Next)
	}

	for _, c := range f.Changes {
		g.Apply(c)
	}
}

// setOrder begins the order of a group, or ends it if the secret is zero.
func (g *Group) setOrder(secret share.Secret) {
	g.Secret = secret
	g.number = 0
	if secret.Exists() {
		g.renumber(g.Next)
	}
}

// renumber starts a new sequence of numbers, so that no frame of another sequence continues this state.
func (g *Group) renumber(at batch.Offset) {
	h := fnv.New64a()
	_, _ = h.Write(binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, g.number), uint64(at))) // a hash never fails
	g.number = h.Sum64()
}

// SwitchOrder begins or ends the order of a leader's copy of a group that has nothing unfinished. It
// returns the frame that does the same. The state ID is random, and so serves as the secret.
func (g *Group) SwitchOrder() Frame {
	f := Frame{Position: share.Position{ID: g.ID}, Ordering: Ordering{Step: Switch, Next: g.Next}}
	if !g.Secret.Exists() {
		f.Secret = share.Secret(g.ID)
	}

	g.applyFrame(f)
	return f
}

// NumberedFrame returns the next frame of a leader's copy of an ordered group. It has the copy's Next,
// and its state of the offsets that have changed since the previous frame.
func (g *Group) NumberedFrame(changed *Spans[struct{}]) Frame {
	g.number++
	f := Frame{Position: share.Position{ID: g.ID}, Ordering: Ordering{Step: Numbered, Next: g.Next, Number: g.number}}
	f.Changes = make([]Change, 0, min(changed.Offsets(), g.UnfinishedCount()+int64(changed.count())))
	for span := range changed.In(AllOffsets) {
		f.Changes = g.appendChanges(f.Changes, span.Range)
	}
	return f
}

// appendChanges appends the state of all offsets of r, which are Finished unless they are listed.
func (g *Group) appendChanges(changes []Change, r share.Range) []Change {
	finishBelow := func(next batch.Offset) {
		if r.First < next {
			changes = append(changes, Change{Range: share.Range{First: r.First, Next: next}, Value: Record{Status: Finished}})
		}
	}

	for span := range g.Unfinished(r) {
		finishBelow(span.First)
		changes = append(changes, span)
		r.First = span.Next
	}
	finishBelow(r.Next)
	return changes
}

// rewindCursors forgets the waiting records from an offset on. The frames that follow in the log count on
// those, and so must not apply.
func (g *Group) rewindCursors(start batch.Offset) {
	g.renumber(start)

	for _, head := range slices.Collect(g.Unfinished(AllOffsets)) {
		r := &head.Value
		r.Waiting = WaitingIn(share.Range{Next: start}, head)
		r.Last = min(r.Last, start-1)
		if r.Last < head.Next {
			r.Last = 0
		}

		if r.Last == 0 && r.Status == Seeking {
			r.Status = Finished
		}
		g.put(head)
	}
}

// validCursors reports whether the cursors are such as a leader writes, and so counts on.
func (g *Group) validCursors() bool {
	seen := map[share.KeyHash]bool{}
	for head := range g.Unfinished(AllOffsets) {
		c := head.Value.Cursor
		if c.Key == share.NoKey {
			continue
		}

		alone := c.Last == 0 && c.Waiting == 0 && head.Value.Status != Seeking
		followed := head.First < c.Last && c.Last < g.Next && c.Waiting > 0
		if seen[c.Key] || head.Len() != 1 || !alone && !followed {
			return false
		}
		seen[c.Key] = true
	}
	return true
}
