package gaps

import (
	"bytes"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// model is a log that knows of each offset whether it has a record.
type model struct {
	state  State
	record []bool
	open   map[batch.ProducerID][]int
}

func (m *model) end() batch.Offset { return batch.Offset(len(m.record)) }

func (m *model) write(producer batch.ProducerID, records int) {
	const transactional = 0x10
	h := batch.Header{BaseOffset: m.end(), LastOffsetDelta: int32(records - 1), ProducerID: producer, Attributes: transactional}
	m.state.ApplyTransactional(h, nil)
	for range records {
		m.open[producer] = append(m.open[producer], len(m.record))
		m.record = append(m.record, true)
	}
}

func (m *model) finish(producer batch.ProducerID, commit bool) {
	data, h := batch.NewMarker(producer, 0, commit, 0, 0)
	h.BaseOffset = m.end()
	m.state.ApplyTransactional(h, data)
	for _, offset := range m.open[producer] {
		m.record[offset] = commit
	}
	delete(m.open, producer)
	m.record = append(m.record, false)
}

func (m *model) records(first, next batch.Offset) (n int64) {
	for _, has := range m.record[first:next] {
		if has {
			n++
		}
	}
	return n
}

func TestCountsAreExactWithinTheLimitAndNeverTooLow(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		m := &model{open: map[batch.ProducerID][]int{}}
		steps := rapid.SampledFrom([]int{10, Max, 8 * Max}).Draw(t, "steps")
		for range steps {
			producer := batch.ProducerID(rapid.IntRange(0, 2).Draw(t, "producer"))
			switch rapid.IntRange(0, 5).Draw(t, "action") {
			case 0, 1:
				m.write(producer, 1+int(producer))
			case 2, 3:
				m.finish(producer, rapid.Bool().Draw(t, "commit"))
			case 4: // a batch whose second record is a duplicate
				m.record = append(m.record, true, false)
				m.state.Add([]Range{{First: m.end() - 1, Next: m.end()}})
			case 5:
				m.state.SetLogStart(m.end() / 2)
				restart(t, &m.state)
			}
		}

		list := m.state.List()
		for first := range m.end() {
			got, want := list.Records(first, m.end()), m.records(first, m.end())
			if got < want || steps <= Max && got != want {
				t.Fatalf("from offset %d there are %d records, want %d; gaps %v", first, got, want, list)
			}
			if end := list.RecordsEnd(first); m.records(end, first) > 0 || steps <= Max && end > 0 && !m.record[end-1] {
				t.Fatalf("the records below offset %d end at %d; gaps %v", first, end, list)
			}
		}
		if len(list) > Max {
			t.Fatalf("%d gaps", len(list))
		}
	})
}

// restart replaces a state with its decoded copy.
func restart(t *rapid.T, s *State) {
	encoded := s.AppendTo(nil)
	if len(encoded) == 0 {
		*s = State{}
		return
	}

	var err error
	if *s, err = ParseState(encoded); err != nil {
		t.Fatal(err)
	}
}

func TestGapAtTheLogStartOutlastsNewerOnes(t *testing.T) {
	m := &model{open: map[batch.ProducerID][]int{}}
	var published, want List
	for i := range 3 * Max {
		m.write(1, 2)
		m.finish(1, true)
		if i == 1 {
			m.state.SetLogStart(m.end())
			published, want = m.state.List(), slices.Clone(m.state.List())
		}
	}

	list := m.state.List()
	if missed, lag := list.Records(5, 6), list.Records(m.end()-1, m.end()); missed != 0 || lag != 0 || len(list) != Max {
		t.Errorf("missed %d, lag %d and %d gaps, want 0, 0 and %d", missed, lag, len(list), Max)
	}
	if !slices.Equal(published, want) {
		t.Errorf("an earlier list has changed from %v to %v", want, published)
	}
}

// After a loss, other records may get the offsets from the new start on.
func TestRewindForgetsLaterGapsAndOpenTransactions(t *testing.T) {
	m := &model{open: map[batch.ProducerID][]int{}}
	m.write(1, 1)
	m.write(2, 3)
	m.finish(2, false)
	m.state = m.state.Rewind(3)
	m.finish(1, false)

	if got, want := m.state.List(), (List{{1, 3}, {5, 6}}); !slices.Equal(got, want) {
		t.Errorf("gaps %v, want %v", got, want)
	}
}

func FuzzParseState(f *testing.F) {
	s := State{list: List{{1, 2}, {4, 9}}, open: []run{{Range{9, 10}, 7}}, logStart: 2}
	f.Add(s.AppendTo(nil))
	f.Fuzz(func(t *testing.T, data []byte) {
		if s, err := ParseState(data); err == nil && !bytes.Equal(s.AppendTo(nil), data) {
			t.Errorf("%x is encoded again as %x", data, s.AppendTo(nil))
		}
	})
}
