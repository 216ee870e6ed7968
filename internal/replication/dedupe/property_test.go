package dedupe

import (
	"bytes"
	"math"
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"pgregory.net/rapid"
)

// someIDs has adjacent IDs within a block, adjacent blocks, and the extremes.
var someIDs = []batch.ProducerID{0, 1, 2, 7 << 32, 7<<32 | 1, 7<<32 | math.MaxUint32, 8 << 32, math.MaxInt64}

const maxSequence = batch.Sequence(math.MaxInt32)

// drawIdentity draws a batch that is next in sequence, a retry, close to either, or arbitrary.
func drawIdentity(t *rapid.T, state modelState) batch.Identity {
	if rapid.IntRange(0, 19).Draw(t, "without producer") == 0 {
		return batch.Identity{ID: -1, Epoch: -1, First: -1, Last: -1}
	}
	id := rapid.SampledFrom(someIDs).Draw(t, "id")
	known := state.known[id]
	s := batch.Identity{ID: id}
	if len(known) > 0 {
		s.Epoch = known[0].identity.Epoch
		s.First = modelNext(known)
	}
	switch rapid.SampledFrom([]string{"next", "next", "next", "retry", "epoch", "near", "any"}).Draw(t, "shape") {
	case "retry":
		if len(known) > 0 {
			s = rapid.SampledFrom(known[max(0, len(known)-7):]).Draw(t, "original").identity
		}
		if rapid.Bool().Draw(t, "whole") {
			return s
		}
	case "epoch":
		s.Epoch = batch.Epoch(min(int(s.Epoch)+rapid.IntRange(-1, 2).Draw(t, "epoch step"), math.MaxInt16))
		s.Epoch = max(s.Epoch, 0)
		s.First = batch.Sequence(rapid.IntRange(0, 1).Draw(t, "first"))
	case "near":
		off := rapid.SampledFrom([]int32{1, 2, math.MaxInt32, math.MaxInt32 - 1}).Draw(t, "off by")
		s.First = batch.AddSequence(s.First, off)
	case "any":
		s.Epoch = batch.Epoch(rapid.SampledFrom([]int{0, 1, 2, math.MaxInt16}).Draw(t, "epoch"))
		s.First = rapid.SampledFrom([]batch.Sequence{0, 1, 5, maxSequence / 2, maxSequence - 1, maxSequence}).Draw(t, "first")
	}
	delta := rapid.SampledFrom([]int32{0, 0, 1, 4, 9, math.MaxInt32 / 2, math.MaxInt32 - 1}).Draw(t, "delta")
	s.Last = batch.AddSequence(s.First, delta)
	return s
}

// length returns the number of offsets in a batch.
func length(s batch.Identity) batch.Offset { return batch.Offset(distance(s.First, s.Last)) + 1 }

// drawExpired draws producers to expire, some with mismatched fields.
func drawExpired(t *rapid.T, state modelState) []ExpiredProducer {
	list := []ExpiredProducer{}
	for _, id := range rapid.SliceOfN(rapid.SampledFrom(someIDs), 0, 3).Draw(t, "expire") {
		f := ExpiredProducer{ID: id}
		if known := state.known[id]; len(known) > 0 {
			f.Epoch, f.NextSequence = known[0].identity.Epoch, modelNext(known)
		}
		switch rapid.IntRange(0, 5).Draw(t, "wrong field") {
		case 0:
			f.Epoch++
		case 1:
			f.NextSequence = batch.AddSequence(f.NextSequence, 1)
		}
		list = append(list, f)
	}
	return list
}

// drawEvent draws an entry that is not a batch.
func drawEvent(t *rapid.T, state modelState) modelEvent {
	kinds := []string{"clock", "clock", "clock", "expire", "expire", "expire", "everything"}
	switch rapid.SampledFrom(kinds).Draw(t, "entry") {
	case "clock":
		ms := rapid.Int64Range(-5, 1000).Draw(t, "clock")
		return modelEvent{clock: &ms}
	case "expire":
		return modelEvent{expire: drawExpired(t, state)}
	}
	return modelEvent{everything: true}
}

// apply applies the entry to a table.
func (e modelEvent) apply(t *Table) {
	switch {
	case e.clock != nil:
		t.SetClock(*e.clock)
	case e.expire != nil:
		t.Expire(e.expire)
	case e.everything:
		t.RaiseAllWatermarks()
	case e.upgrade:
		if err := t.SetRules(Rules2); err != nil {
			panic(err)
		}
	case e.leaderStart != nil:
		t.SetLeaderStart(*e.leaderStart)
	case e.response != nil:
		t.RecordDuplicates(e.identity, e.base, *e.response)
	default:
		t.Record(e.identity, e.base, e.appendTime)
	}
}

func (e modelEvent) isBatch() bool {
	return e.clock == nil && e.expire == nil && !e.everything && !e.upgrade && e.leaderStart == nil
}

// tableProgram runs a random program on a table and the model, which must agree on every decision
// and on the encoding. A parsed or cloned table must equal the original and be independent of it.
func tableProgram(t *rapid.T) {
	floor := rapid.SampledFrom([]uint32{0, 0, 0, 1, 8, math.MaxUint32}).Draw(t, "floor")
	rules := rapid.Uint16Range(Rules1, Rules2).Draw(t, "rules")
	m, table, next := &model{floor: floor, old: rules == Rules1}, New(rules, floor), batch.Offset(0)
	left := map[*Table][]byte{} // abandoned tables and their last encoding
	for range rapid.IntRange(1, 40).Draw(t, "steps") {
		state := m.state()
		if rapid.IntRange(0, 5).Draw(t, "not a batch") == 0 {
			e := drawEvent(t, state)
			e.apply(table)
			m.events = append(m.events, e)
		} else {
			s := drawIdentity(t, state)
			before := table.AppendTo(nil)
			got, want := table.Decide(s), state.decide(s)
			if got != want {
				t.Fatalf("Decide(%+v) = %+v, want %+v", s, got, want)
			}
			if !bytes.Equal(before, table.AppendTo(nil)) {
				t.Fatalf("Decide(%+v) modified the table", s)
			}
			if got.Outcome == Append {
				e := modelEvent{identity: s, base: next}
				e.apply(table)
				m.events = append(m.events, e)
				next += length(s)
			}
		}
		data := table.AppendTo(nil)
		state = m.state()
		if want := state.bytes(); !bytes.Equal(data, want) {
			t.Fatalf("encoding =\n%x, want\n%x", data, want)
		}
		if err := table.Check(); err != nil {
			t.Fatal(err)
		}
		parsed, err := Parse(data)
		if err != nil {
			t.Fatal(err)
		}
		if !bytes.Equal(parsed.AppendTo(nil), data) {
			t.Fatal("parsed table differs from the original")
		}
		switch rapid.IntRange(0, 9).Draw(t, "continue with") {
		case 0:
			table = parsed
		case 1:
			left[table] = data
			table = table.Clone()
		case 2:
			left[table.Clone()] = data
		}
	}
	for old, data := range left {
		if !bytes.Equal(old.AppendTo(nil), data) {
			t.Fatal("a table and its clone are not independent")
		}
	}
}

func TestTableAgainstModel(t *testing.T) { rapid.Check(t, tableProgram) }

func FuzzTable(f *testing.F) { f.Fuzz(rapid.MakeFuzz(tableProgram)) }
