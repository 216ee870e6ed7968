package txnstate

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/txn"
)

// Open is an open transaction.
type Open struct {
	txn.Open
	// FirstSequence is that of the transaction's first batch.
	FirstSequence batch.Sequence
}

// State is the transaction state after some log entry. The zero value is that of a partition
// without transactions. A State is not safe for concurrent use, and only Clone copies it.
type State struct {
	open map[batch.ProducerID]Open
	// oldest is the lowest first offset in open, if that is not empty.
	oldest  batch.Offset
	aborted *Index
}

// Clone returns an independent copy.
func (s *State) Clone() State {
	c := State{open: maps.Clone(s.open), oldest: s.oldest}
	if s.aborted != nil { // without spare capacity, which s appends to
		c.aborted = &Index{frames: slices.Clip(s.aborted.frames), recent: slices.Clip(s.aborted.recent)}
	}
	return c
}

// Len returns the number of open transactions.
func (s *State) Len() int { return len(s.open) }

// Find returns the open transaction of a producer ID.
func (s *State) Find(id batch.ProducerID) (Open, bool) {
	o, ok := s.open[id]
	return o, ok
}

// All returns the open transactions, ascending by producer ID.
func (s *State) All() []Open {
	return slices.SortedFunc(maps.Values(s.open), func(a, b Open) int { return cmp.Compare(a.ID, b.ID) })
}

// Includes reports whether a batch with this identity belongs to an open transaction, and not to an
// earlier one of its producer.
func (s *State) Includes(id batch.Identity) bool {
	o, ok := s.open[id.ID]
	return ok && o.Epoch == id.Epoch && !id.First.Precedes(o.FirstSequence)
}

// LastStable returns the first offset of the oldest open transaction, or end if there is none.
func (s *State) LastStable(end batch.Offset) batch.Offset {
	if len(s.open) == 0 {
		return end
	}
	return s.oldest
}

// Aborted returns the index of the aborted transactions so far. It may be nil.
func (s *State) Aborted() *Index { return s.aborted }

// Begin applies a begin frame that precedes the offset next. It fails, and changes nothing, if the
// producer has another open transaction.
func (s *State) Begin(b Begin, next batch.Offset) error {
	if o, ok := s.open[b.ID]; ok {
		if o.Number == b.Number { // see Rewind
			return nil
		}
		return fmt.Errorf("producer %d begins a transaction while the one from offset %d is open", b.ID, o.FirstOffset)
	}

	s.add(b.openAt(next))
	return nil
}

// openAt returns the transaction that b opens if its first offset is first.
func (b Begin) openAt(first batch.Offset) Open {
	return Open{
		Open:          txn.Open{Pair: b.Pair, Ref: b.Ref, FirstOffset: first},
		FirstSequence: b.FirstSequence,
	}
}

func (s *State) add(o Open) {
	if len(s.open) == 0 {
		s.open = map[batch.ProducerID]Open{}
		s.oldest = o.FirstOffset
	}

	s.open[o.ID] = o
	s.oldest = min(s.oldest, o.FirstOffset)
}

// ApplyBatch applies a transactional batch or a marker. It fails, and changes nothing, if data
// lacks part of a marker, or if the producer's open transaction has another epoch.
func (s *State) ApplyBatch(h batch.Header, data []byte) error {
	switch o, ok := s.open[h.ProducerID]; {
	case ok && o.Epoch != h.ProducerEpoch:
		return fmt.Errorf("the producer's open transaction from offset %d has epoch %d", o.FirstOffset, o.Epoch)
	case h.Control() && len(data) < batch.MarkerSize:
		return errors.New("marker without its record")
	case h.Control():
		s.End(h.ProducerID, batch.Commits(data), h.BaseOffset)
	case !ok:
		// No leader stores a batch outside an open transaction, but `oncemq accept-loss` can
		// discard the begin frame of batches that remain. Such a batch opens a transaction without
		// a number. Its marker ends it if that remains too, and otherwise the leader aborts it.
		lost := Begin{
			Pair:          txn.Pair{ID: h.ProducerID, Epoch: h.ProducerEpoch},
			Ref:           txn.Ref{Coordinator: -1},
			FirstSequence: h.BaseSequence,
		}
		s.add(lost.openAt(h.BaseOffset))
	}
	return nil
}

// End applies the marker at an offset. It does nothing unless the producer has an open transaction.
func (s *State) End(id batch.ProducerID, commit bool, marker batch.Offset) {
	o, ok := s.open[id]
	if !ok {
		return
	}
	delete(s.open, id)

	// Only the end of the oldest transaction moves the last stable offset.
	if o.FirstOffset == s.oldest {
		s.oldest = marker
		for _, other := range s.open {
			s.oldest = min(s.oldest, other.FirstOffset)
		}
	}

	// Aborted records stay in the log, and consumers skip them by their range. The Index is
	// replaced, because other goroutines may be reading it.
	if !commit {
		frames, recent := s.aborted.parts()
		aborted := Range{ProducerID: id, First: o.FirstOffset, Marker: marker}
		s.aborted = &Index{frames: frames, recent: append(recent, aborted)}
	}
}

// NextFrame returns the aborted frame that is due once there are at least size recent ranges, or
// nil. The caller must not modify it.
func (s *State) NextFrame(size int) Frame {
	if _, recent := s.aborted.parts(); len(recent) >= size {
		return recent
	}
	return nil
}

// ApplyFrame applies an aborted frame, which replaces all recent ranges.
func (s *State) ApplyFrame(f Frame) {
	frames, _ := s.aborted.parts()
	s.aborted = &Index{frames: append(frames, f.Span())}
}

// DropBefore applies a log start offset: it forgets the ranges that end below it.
func (s *State) DropBefore(start batch.Offset) {
	frames, recent := s.aborted.from(start)
	s.aborted = newIndex(frames, recent)
}

// Rewind returns a state for a log that starts at offset start, and whose entries have led to s. It
// keeps the transactions that were open at start and still are. ApplyBatch opens the others again.
func (s *State) Rewind(start batch.Offset) (earlier State) {
	for _, o := range s.All() {
		if o.FirstOffset <= start { // at start, its begin frame may or may not be among the entries
			earlier.add(o)
		}
	}
	return earlier
}
