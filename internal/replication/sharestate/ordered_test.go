package sharestate

import (
	"bytes"
	"encoding/hex"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/share"
)

// history is the frames of a group whose leader switches its order, starts records and accepts them at
// random.
type history struct {
	rng    *rand.Rand
	leader *Group
	frames []Frame
	keys   [modelOffsets]share.KeyHash
	// accepted has for each offset the number of frames up to its accept, or 0.
	accepted [modelOffsets]int
}

func newHistory(seed uint64) *history {
	h := &history{rng: rand.New(rand.NewPCG(seed, 4)), leader: &Group{ID: testID}, frames: []Frame{reset("g", testID, 0)}}
	for i := range h.keys {
		h.keys[i] = share.KeyHash(1 + h.rng.IntN(3))
	}

	for g := h.leader; g.Next < modelOffsets; {
		switch {
		case g.UnfinishedCount() == 0 && h.rng.IntN(2) == 0:
			h.frames = append(h.frames, g.SwitchOrder())
		case !g.Secret.Exists():
			c := change(g.Next, g.Next+1, Finished, 0)
			g.Apply(c)
			h.frames = append(h.frames, changes(testID, c))
			h.accepted[c.First] = len(h.frames)
		default:
			h.orderedStep()
		}
	}
	return h
}

// orderedStep accepts the oldest head or reads one more record, and then sets all cursors anew.
func (h *history) orderedStep() {
	g := h.leader
	if g.UnfinishedCount() > 0 && h.rng.IntN(5) < 3 {
		h.accepted[g.Position().Start] = len(h.frames) + 1
	} else {
		g.Next++
	}

	var changed Spans[struct{}]
	changed.Set(share.Range{First: g.Position().Start, Next: g.Next}, struct{}{})
	g.Apply(change(0, g.Next, Finished, 0))

	heads := map[share.KeyHash]Change{}
	for at, key := range h.keys[:g.Next] {
		if h.accepted[at] > 0 {
			continue
		}

		head, exists := heads[key]
		if exists {
			head.Value.Last = batch.Offset(at)
			head.Value.Waiting++
		} else {
			head = change(batch.Offset(at), batch.Offset(at+1), Open, 0)
			head.Value.Key = key
		}
		heads[key] = head
		g.Apply(head)
		changed.Set(head.Range, struct{}{})
	}
	h.frames = append(h.frames, g.NumberedFrame(&changed))
}

// skipped returns an offset that g takes for finished although it was not accepted, or -1.
func (h *history) skipped(g *Group) batch.Offset {
	for at := range g.Next {
		_, listed := g.Record(at)
		for head := range g.Unfinished(share.Range{Next: at}) {
			listed = listed || head.Value.Key == h.keys[at] && head.Value.Last >= at
		}
		if !listed && h.accepted[at] == 0 {
			return at
		}
	}
	return -1
}

// applyEncoded applies frames, and takes both them and the state through their encodings.
func applyEncoded(t *testing.T, s *State, frames []Frame) {
	t.Helper()
	for _, f := range frames {
		parsed, err := ParseFrame(f.AppendTo(nil))
		if err != nil {
			t.Fatalf("frame %+v: %v", f, err)
		}

		s.Apply(parsed)
		if *s, err = Parse(s.AppendTo(nil)); err != nil {
			t.Fatalf("after frame %+v: %v", f, err)
		}
	}
}

func TestOrderedFramesGiveTheLeadersStateAlsoWhenRepeated(t *testing.T) {
	for seed := range uint64(100) {
		h := newHistory(seed)
		h.leader.Name = "g"
		want := (&State{groups: []*Group{h.leader}}).AppendTo(nil)

		var s State
		for _, frames := range [][]Frame{h.frames, h.frames[h.rng.IntN(len(h.frames)):]} {
			if applyEncoded(t, &s, frames); !bytes.Equal(s.AppendTo(nil), want) {
				t.Fatalf("seed %d: the state is %x, want %x", seed, s.AppendTo(nil), want)
			}
		}
	}
}

func TestLostOrRewoundOrderedFramesSkipNoRecord(t *testing.T) {
	for seed := range uint64(300) {
		h := newHistory(seed)
		before := 1 + h.rng.IntN(len(h.frames)-1)
		var s State
		applyEncoded(t, &s, h.frames[:before])

		resume := min(before+1+h.rng.IntN(10), len(h.frames))
		if seed%2 == 0 {
			s.Rewind(batch.Offset(h.rng.IntN(int(s.Find(testID).Next) + 1)))
			resume = 1 + h.rng.IntN(before)
		}

		applyEncoded(t, &s, h.frames[resume:])
		if at := h.skipped(s.Find(testID)); at >= 0 {
			t.Fatalf("seed %d: offset %d is skipped", seed, at)
		}
	}
}

func TestOrderedDeliveriesApplyWholeOrNotAtAll(t *testing.T) {
	g := &Group{ID: testID, Next: 5}
	g.SwitchOrder()
	g.Next = 20
	held := Change{Range: share.Range{First: 6, Next: 7}, Value: Record{Status: Held, Count: 3, Retries: 2, Cursor: Cursor{Key: 9, Last: 15, Waiting: 4}}}
	g.Apply(held)

	d := g.Deliveries(6)
	if !ValidDeliveries(d) || d.Next() != 20 {
		t.Fatalf("the deliveries %x are invalid, or end at %d", d, d.Next())
	}

	for _, start := range []batch.Offset{6, 10} {
		moved := NewGroup("g", share.Position{ID: share.StateID{2}, Start: start, Deliveries: d})
		if got := slices.Collect(moved.Unfinished(AllOffsets)); !slices.Equal(got, []Change{held}) || moved.Secret != g.Secret || moved.Next != 20 {
			t.Errorf("from offset %d, the group is %+v", start, moved)
		}
	}
	if earlier := NewGroup("g", share.Position{Start: 3, Deliveries: d}); earlier.Next != 3 || earlier.Secret.Exists() {
		t.Errorf("from an offset below the deliveries, the group is %+v", earlier)
	}
}

func TestDeliveriesWithCursorsThatNoLeaderWritesAreInvalid(t *testing.T) {
	for name, r := range map[string]Record{
		"two heads of one key":     {Cursor: Cursor{Key: 1}},
		"the last is the head":     {Cursor: Cursor{Key: 2, Last: 3, Waiting: 1}},
		"the last is at the end":   {Cursor: Cursor{Key: 2, Last: 9, Waiting: 1}},
		"no record waits":          {Cursor: Cursor{Key: 2, Last: 5}},
		"there is nothing to seek": {Status: Seeking, Cursor: Cursor{Key: 2}},
	} {
		g := &Group{ID: testID}
		g.SwitchOrder()
		g.Next = 9
		g.Apply(Change{Range: share.Range{Next: 1}, Value: Record{Cursor: Cursor{Key: 1}}})
		g.Apply(Change{Range: share.Range{First: 3, Next: 4}, Value: r})

		if ValidDeliveries(g.Deliveries(0)) {
			t.Errorf("%s: the deliveries are accepted", name)
		}
	}
}

func TestLaterAttemptReplacesTheTimeOfAFailure(t *testing.T) {
	g := &Group{}
	failed := change(0, 1, Open, 1)
	failed.Value.Returned = 77

	for i, step := range []struct {
		change Change
		want   int64
	}{{failed, 77}, {change(0, 1, Open, 1), 77}, {change(0, 1, Open, 2), 0}, {failed, 0}} {
		g.Apply(step.change)
		if r, _ := g.Record(0); r.Returned != step.want {
			t.Fatalf("after change %d, the record is %+v", i, r)
		}
	}
}

func TestStoredBytesOfOrderedGroupsNeverChange(t *testing.T) {
	const id = "ab000000000000000000000000000000"
	const head = "06" + "01" + "3803" + "4d" + "0000000000000009" + "0f04" + "02"

	g := NewGroup("g", share.Position{ID: testID, Start: 5})
	begin := g.SwitchOrder()
	g.Next = 20
	c := change(6, 7, Open, 3)
	c.Value = Record{Count: 3, Retries: 2, Returned: 77, Cursor: Cursor{Key: 9, Last: 15, Waiting: 4}}
	g.Apply(c)

	var changed Spans[struct{}]
	changed.Set(c.Range, struct{}{})
	numbered := g.NumberedFrame(&changed)

	const number = "88201ab960ff5be7"
	for want, got := range map[string][]byte{
		"05" + id + "05" + id:                            begin.AppendTo(nil),
		"04" + id + "14" + number + head:                 numbered.AppendTo(nil),
		"00" + id + number + "0167" + id + "1401" + head: (&State{groups: []*Group{g}}).AppendTo(nil),
		"021406" + id + "013003" + head[10:] + "0d0300":  []byte(g.Deliveries(6)),
	} {
		if hex.EncodeToString(got) != want {
			t.Errorf("got %x, want %s", got, want)
		}
	}

	if hash := g.Secret.Hasher().Hash([]byte("Ann")); hash != 0x089712f5b41670d5 {
		t.Errorf("the key has the hash %#x", hash)
	}
}
