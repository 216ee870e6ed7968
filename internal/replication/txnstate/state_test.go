package txnstate

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/txn"
)

func begin(id batch.ProducerID, number txn.Number) Begin {
	return Begin{Pair: txn.Pair{ID: id}, Ref: txn.Ref{Number: number}}
}

// entry returns a marker, or a transactional batch with one record.
func entry(id batch.ProducerID, at batch.Offset, marker, commit bool) (batch.Header, []byte) {
	data, _ := batch.NewMarker(id, 0, commit, 0, 0)
	if !marker {
		data[22] &^= 1 << 5
		clear(data[53:57])
	}
	batch.SetOffsetAndTerm(data, at, 1)
	h, _ := batch.ParseHeader(data)
	return h, data
}

func dataEntry(id batch.ProducerID, at batch.Offset) (batch.Header, []byte) {
	return entry(id, at, false, false)
}

func commitEntry(id batch.ProducerID, at batch.Offset) (batch.Header, []byte) {
	return entry(id, at, true, true)
}

func abortEntry(id batch.ProducerID, at batch.Offset) (batch.Header, []byte) {
	return entry(id, at, true, false)
}

// history is a random log of three producers' transactions, and the truth about it.
type history struct {
	State
	batches [][]byte // by offset
	// owner has the transaction of each offset, and aborted those that were aborted.
	owner   []txn.Number
	aborted map[txn.Number]bool
	frames  map[Span]Frame
}

func (h *history) step(t *testing.T, rng *rand.Rand) {
	id, next := batch.ProducerID(rng.IntN(3)), batch.Offset(len(h.batches))
	o, open := h.Find(id)
	if !open {
		if err := h.Begin(begin(id, txn.Number(rng.Uint64()|1)), next); err != nil {
			t.Fatal(err)
		}
		return
	}
	marker, commit := rng.IntN(3) == 0, rng.IntN(3) == 0
	header, data := entry(id, next, marker, commit)
	if err := h.ApplyBatch(header, data); err != nil {
		t.Fatal(err)
	}
	h.batches, h.owner, h.aborted[o.Number] = append(h.batches, data), append(h.owner, o.Number), marker && !commit
	if f := h.NextFrame(4); f != nil {
		parsed, err := ParseFrame(f.AppendTo(nil))
		if err != nil {
			t.Fatal(err)
		}
		h.frames[f.Span()] = parsed
		h.ApplyFrame(parsed)
	}
}

func (h *history) listed(from, to batch.Offset) (want []Listed) {
	for at := from; at < to; at++ {
		if number := h.owner[at]; h.aborted[number] && !slices.Contains(h.owner[from:at], number) {
			header, _ := batch.ParseHeader(h.batches[at])
			want = append(want, Listed{header.ProducerID, at})
		}
	}
	return want
}

// Every response lists exactly its aborted transactions, also from an index that was published long
// before, and after restarts and deletions.
func TestResponsesListTheirAbortedTransactions(t *testing.T) {
	for seed := range uint64(30) {
		rng := rand.New(rand.NewPCG(seed, 0))
		h := history{aborted: map[txn.Number]bool{}, frames: map[Span]Frame{}}
		var start, stable batch.Offset
		var checks []func()
		for range 300 {
			h.step(t, rng)
			before := stable
			if stable = h.LastStable(batch.Offset(len(h.batches))); stable < before {
				t.Fatalf("seed %d: last stable offset fell from %d to %d", seed, before, stable)
			}
			switch rng.IntN(30) {
			case 0:
				start += batch.Offset(rng.Int64N(int64(stable-start)/4 + 1))
				h.DropBefore(start)
			case 1:
				encoded := h.AppendTo(nil)
				parsed, err := Parse(encoded)
				if h.State = parsed; err != nil || !bytes.Equal(h.AppendTo(nil), encoded) {
					t.Fatalf("seed %d: state %x does not survive a restart: %v", seed, encoded, err)
				}
			case 2: // a leader's proposals that are lost
				pending := h.Clone()
				for _, o := range pending.All() {
					pending.End(o.ID, false, 1<<40+batch.Offset(o.ID))
				}
			}
			index, from := h.Aborted(), start+batch.Offset(rng.Int64N(int64(stable-start)+1))
			to := from + batch.Offset(rng.Int64N(int64(stable-from)+1))
			checks = append(checks, func() {
				ranges, _ := index.Between(from, to, func(s Span) (Frame, error) { return h.frames[s], nil })
				if got, want := ranges.In(bytes.Join(h.batches[from:to], nil)), h.listed(from, to); !slices.Equal(got, want) {
					t.Fatalf("seed %d: offsets %d to %d list %v, want %v", seed, from, to, got, want)
				}
			})
		}
		for _, check := range checks {
			check()
		}
		if len(h.frames) < 3 {
			t.Errorf("seed %d: only %d frames", seed, len(h.frames))
		}
	}
}

func TestUnreadableFrameFailsOnlyTheReadsThatNeedIt(t *testing.T) {
	var s State
	s.ApplyFrame(Frame{{1, 10, 20}})
	unreadable := errors.New("unreadable")
	for _, c := range []struct {
		from, to batch.Offset
		want     error
	}{{0, 10, nil}, {0, 11, unreadable}, {20, 21, unreadable}, {21, 30, nil}, {15, 15, nil}} {
		if _, err := s.Aborted().Between(c.from, c.to, func(Span) (Frame, error) { return nil, unreadable }); !errors.Is(err, c.want) {
			t.Errorf("offsets %d to %d: error %v, want %v", c.from, c.to, err, c.want)
		}
	}
}

func TestStateWithoutTransactionsLeavesNoTrace(t *testing.T) {
	var s State
	if err := s.Begin(begin(1, 7), 5); err != nil {
		t.Fatal(err)
	}
	s.End(1, false, 6)
	if s.Checksum() == 0 {
		t.Error("an aborted transaction does not change the checksum")
	}
	if s.DropBefore(7); len(s.AppendTo(nil)) > 0 || s.Checksum() != 0 || s.Aborted() != nil {
		t.Errorf("state = %x after its last range was deleted", s.AppendTo(nil))
	}
}

func TestEntriesThatContradictAnOpenTransactionAreRejected(t *testing.T) {
	var s State
	b := begin(1, 7)
	b.Epoch = 3
	if err := s.Begin(b, 0); err != nil {
		t.Fatal(err)
	}
	before := s.AppendTo(nil)
	header, marker := commitEntry(2, 0)
	for what, err := range map[string]error{
		"a second transaction":      s.Begin(begin(1, 8), 0),
		"a batch of another epoch":  s.ApplyBatch(dataEntry(1, 0)),
		"a marker's header alone":   s.ApplyBatch(header, marker[:batch.HeaderSize]),
		"a marker of another epoch": s.ApplyBatch(commitEntry(1, 0)),
	} {
		if err == nil || !bytes.Equal(s.AppendTo(nil), before) {
			t.Errorf("%s: error %v, state %x, want an error and %x", what, err, s.AppendTo(nil), before)
		}
	}
}

// The log has lost its offsets below 10, and with them the begin frames of producers 1 and 2.
func TestReplayAfterRewindKeepsOutcomesAndOpenTransactions(t *testing.T) {
	replay := func(s *State) {
		t.Helper()
		err := errors.Join(s.Begin(begin(3, 9), 10), s.ApplyBatch(dataEntry(1, 10)),
			s.ApplyBatch(dataEntry(2, 11)), s.ApplyBatch(abortEntry(1, 12)))
		if err != nil {
			t.Fatal(err)
		}
	}
	var later State
	if err := errors.Join(later.Begin(begin(1, 7), 4), later.Begin(begin(2, 8), 5)); err != nil {
		t.Fatal(err)
	}
	replay(&later)
	s := later.Rewind(10)
	replay(&s)
	ranges, _ := s.Aborted().Between(10, 13, nil)
	if !slices.Equal(s.All(), later.All()) || !slices.Equal(ranges, Ranges{{1, 10, 12}}) {
		t.Errorf("open = %v, aborted = %v, want %v and offsets 10 to 12 of producer 1", s.All(), ranges, later.All())
	}
}

func FuzzParse(f *testing.F) {
	var s State
	s.ApplyFrame(Frame{{1, 0, 2}})
	if err := errors.Join(s.Begin(begin(1, 7), 3), s.ApplyBatch(dataEntry(2, 3)), s.Begin(begin(3, 8), 4)); err != nil {
		f.Fatal(err)
	}
	s.End(3, false, 4)
	f.Add(s.AppendTo(nil))
	f.Add(make([]byte, countsBytes))
	f.Fuzz(func(t *testing.T, data []byte) {
		if s, err := Parse(data); err == nil && !bytes.Equal(s.AppendTo(nil), data) {
			t.Errorf("%x is encoded again as %x", data, s.AppendTo(nil))
		}
	})
}
