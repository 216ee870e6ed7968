package sharestate

import (
	"bytes"
	"encoding/hex"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/share"
)

const modelOffsets = 40

var testID = share.StateID{0xAB}

func reset(group string, id share.StateID, start batch.Offset) Frame {
	return Frame{Group: group, Position: share.Position{ID: id, Start: start}}
}

func changes(id share.StateID, list ...Change) Frame {
	return Frame{Position: share.Position{ID: id}, Changes: list}
}

func change(first, next batch.Offset, status Status, count share.DeliveryCount) Change {
	return Change{Range: share.Range{First: first, Next: next}, Value: Record{Status: status, Count: count}}
}

func randomChange(rng *rand.Rand) Change {
	first := batch.Offset(rng.IntN(modelOffsets))
	next := min(first+1+batch.Offset(rng.IntN(6)), modelOffsets)
	return change(first, next, Status(rng.IntN(4)), share.DeliveryCount(rng.IntN(3)))
}

// records lists the state of each offset.
func records(g *Group) (all [modelOffsets]Record) {
	for offset := range g.Next {
		all[offset].Status = Finished
	}
	for span := range g.Unfinished(AllOffsets) {
		for offset := span.First; offset < span.Next; offset++ {
			all[offset] = span.Value
		}
	}
	return all
}

func TestGroupMatchesAModelOfEachOffset(t *testing.T) {
	for seed := range uint64(300) {
		rng := rand.New(rand.NewPCG(seed, 0))
		var s State
		s.Apply(reset("g", testID, 0))
		var model [modelOffsets]Record

		for range 30 {
			c := randomChange(rng)
			s.Apply(changes(testID, c))
			for i := c.First; i < c.Next; i++ {
				model[i] = Record{Status: max(model[i].Status, c.Value.Status), Count: max(model[i].Count, c.Value.Count)}
				if model[i].Status == Finished {
					model[i].Count = 0
				}
			}

			g := s.Find(testID)
			if got := records(g); got != model {
				t.Fatalf("seed %d: after %+v the records are\n%v, want\n%v", seed, c, got, model)
			}
			checkSummary(t, g, model[:g.Next])

			parsed, err := Parse(s.AppendTo(nil))
			if err != nil || parsed.Checksum() != s.Checksum() || records(parsed.Find(testID)) != model {
				t.Fatalf("seed %d: the state does not survive its encoding: %v", seed, err)
			}
		}
	}
}

func checkSummary(t *testing.T, g *Group, model []Record) {
	t.Helper()
	start := g.Next
	var unfinished int64
	for offset, r := range slices.Backward(model) {
		if r.Status != Finished {
			start = batch.Offset(offset)
			unfinished++
		}
	}
	if g.Position().Start != start || g.UnfinishedCount() != unfinished {
		t.Fatalf("start offset %d with %d unfinished, want %d with %d",
			g.Position().Start, g.UnfinishedCount(), start, unfinished)
	}
}

// A log that has lost its beginning replays frames onto the state that they have led to.
func TestFramesCanBeAppliedAgain(t *testing.T) {
	for seed := range uint64(200) {
		rng := rand.New(rand.NewPCG(seed, 1))
		id := testID
		frames := []Frame{reset("g", id, 0)}
		for i := range 20 {
			if rng.IntN(10) == 0 {
				id = share.StateID{byte(i + 1)}
				frames = append(frames, reset("g", id, batch.Offset(rng.IntN(10))))
			}
			frames = append(frames, changes(id, randomChange(rng)))
		}

		var s State
		for _, f := range frames {
			s.Apply(f)
		}
		want := s.AppendTo(nil)
		for _, f := range frames[rng.IntN(len(frames)):] {
			s.Apply(f)
		}
		if got := s.AppendTo(nil); !bytes.Equal(got, want) {
			t.Fatalf("seed %d: the replay gives %x, want %x", seed, got, want)
		}
	}
}

func TestLostFrameSkipsNoRecord(t *testing.T) {
	var s State
	s.Apply(reset("g", testID, 0))
	s.Apply(changes(testID, change(5, 8, Finished, 0)))

	got := slices.Collect(s.Find(testID).Unfinished(AllOffsets))
	if want := []Change{change(0, 5, Open, 0)}; !reflect.DeepEqual(got, want) {
		t.Errorf("unfinished %+v, want %+v", got, want)
	}
}

func TestGroupsAreIndependentAndLeaveNothingBehind(t *testing.T) {
	other := share.StateID{2}
	var s State
	s.Apply(reset("b", testID, 3))
	s.Apply(reset("a", other, 7))
	clone := s.Clone()

	s.Apply(changes(testID, change(3, 5, Finished, 0)))
	s.Apply(changes(share.StateID{9}, change(0, 20, Finished, 0)))
	if s.Find(testID).Next != 5 || s.Find(other).Next != 7 || clone.Find(testID).Next != 3 {
		t.Errorf("next offsets %d and %d, and %d in the clone; want 5, 7 and 3",
			s.Find(testID).Next, s.Find(other).Next, clone.Find(testID).Next)
	}

	s.Apply(reset("a", share.StateID{}, 0))
	s.Apply(reset("b", share.StateID{}, 0))
	if encoded := s.AppendTo(nil); len(encoded) != 0 || s.Checksum() != 0 {
		t.Errorf("a state without groups has the bytes %x and the checksum %d", encoded, s.Checksum())
	}
}

func TestStoredBytesNeverChange(t *testing.T) {
	const id = "ab000000000000000000000000000000"
	first := reset("g", testID, 300)
	second := changes(testID, change(300, 302, Rejected, 2))
	var s State
	s.Apply(first)
	s.Apply(second)

	for want, got := range map[string][]byte{
		"01" + id + "ac02" + "0167":                first.AppendTo(nil),
		"02" + id + "ac02020102":                   second.AppendTo(nil),
		"0167" + id + "ae02" + "01" + "ac02020102": s.AppendTo(nil),
	} {
		if hex.EncodeToString(got) != want {
			t.Errorf("got %x, want %s", got, want)
		}
	}
}

// Whatever frames are accepted lead to a state whose encoding is accepted.
func FuzzFrames(f *testing.F) {
	first := reset("g", testID, 3)
	second := changes(testID, change(3, 9, Open, 1), change(4, 5, Finished, 0), change(20, 21, Exhausted, 5))
	f.Add(first.AppendTo(nil), second.AppendTo(nil))
	first.Deliveries = "\x01\x09\x03\x01\x00\x02\x05\x03\x00"
	f.Add(first.AppendTo(nil), second.AppendTo(nil))

	// An import of an ordered group, and its next frame.
	source := newHistory(1).leader
	first.Start = source.Position().Start
	first.Deliveries = source.Deliveries(first.Start)
	second = NewGroup("g", first.Position).NumberedFrame(&Spans[struct{}]{})
	f.Add(first.AppendTo(nil), second.AppendTo(nil))

	f.Fuzz(func(t *testing.T, a, b []byte) {
		var s State
		for _, encoded := range [][]byte{a, b} {
			if frame, err := ParseFrame(encoded); err == nil {
				s.Apply(frame)
			}
		}
		if _, err := Parse(s.AppendTo(nil)); err != nil {
			t.Fatalf("the state %x is rejected: %v", s.AppendTo(nil), err)
		}
	})
}

func FuzzParse(f *testing.F) {
	var s State
	s.Apply(reset("g", testID, 3))
	s.Apply(changes(testID, change(3, 9, Open, 1), change(4, 5, Finished, 0)))
	f.Add(s.AppendTo(nil))

	f.Fuzz(func(t *testing.T, encoded []byte) {
		s, err := Parse(encoded)
		if err != nil {
			return
		}
		for _, g := range s.Groups() {
			if p := g.Position(); !p.Exists() || p.Start < 0 || g.UnfinishedCount() > int64(g.Next-p.Start) {
				t.Fatalf("accepted an inconsistent group: %+v", g)
			}
		}
	})
}
