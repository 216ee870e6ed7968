package txnstate

import (
	"errors"
	"fmt"
	"sort"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// Salvage knows the outcomes of the transactions in a corrupt log, as far as a snapshot and the
// intact entries after it prove them. Once all entries are added, it is safe for concurrent use.
//
// Suppose that a producer's batch is followed by unreadable entries, another batch and a commit
// marker. The second batch is committed. So is the first if only one entry is unreadable. But two
// could be an abort marker and the next begin frame, so the first batch is then undecided.
type Salvage struct {
	// earlier has the transactions that were aborted before the snapshot.
	earlier *Index
	// examined has the offsets before the snapshot and those of the added batches, ascending.
	examined []Span
	// aborted and undecided have each producer's ranges after the snapshot, ascending.
	aborted, undecided map[batch.ProducerID]Ranges
	// open has each producer's batches that its next marker would decide.
	open map[batch.ProducerID]awaiting
	// unreadable counts the entries that were skipped so far.
	unreadable uint64
}

// awaiting describes batches that are known to belong to one transaction.
type awaiting struct {
	Span
	epoch      batch.Epoch
	unreadable uint64 // Salvage.unreadable at the last of the batches
}

// NewSalvage starts from the state of a snapshot that precedes the offset next.
func NewSalvage(state State, next batch.Offset) *Salvage {
	s := &Salvage{
		earlier:   state.aborted,
		examined:  []Span{{0, next - 1}},
		aborted:   map[batch.ProducerID]Ranges{},
		undecided: map[batch.ProducerID]Ranges{},
		open:      map[batch.ProducerID]awaiting{},
	}
	for _, o := range state.All() {
		s.open[o.ID] = awaiting{Span: Span{o.FirstOffset, next - 1}, epoch: o.Epoch}
	}
	return s
}

// Skip adds unreadable entries.
func (s *Salvage) Skip(entries uint64) { s.unreadable += entries }

// Begin adds a producer's begin frame. No later marker decides the batches before it.
func (s *Salvage) Begin(id batch.ProducerID) {
	if o, ok := s.open[id]; ok {
		s.undecided[id] = append(s.undecided[id], Range{id, o.First, o.Last})
		delete(s.open, id)
	}
}

// Add adds a batch. data must be the whole batch if that is a marker.
func (s *Salvage) Add(h batch.Header, data []byte) {
	if last := &s.examined[len(s.examined)-1]; last.Last+1 == h.BaseOffset {
		last.Last = h.LastOffset()
	} else {
		s.examined = append(s.examined, Span{h.BaseOffset, h.LastOffset()})
	}
	if !h.Transactional() {
		return
	}

	id := h.ProducerID
	o, ok := s.open[id]
	if !ok || o.epoch != h.ProducerEpoch || s.unreadable-o.unreadable > 1 {
		s.Begin(id) // the frame may be among the unreadable entries
		o.First = h.BaseOffset
	}

	if !h.Control() {
		s.open[id] = awaiting{Span: Span{o.First, h.LastOffset()}, epoch: h.ProducerEpoch, unreadable: s.unreadable}
		return
	}

	delete(s.open, id)
	if !batch.Commits(data) {
		s.aborted[id] = append(s.aborted[id], Range{id, o.First, h.BaseOffset})
	}
}

// Decided returns the size of the whole batches before the first undecided one, and their aborted
// transactions in the order of Ranges.In. The error describes the undecided batch, if there is one.
// read is as for Index.Between.
func (s *Salvage) Decided(batches []byte, read func(Span) (Frame, error)) (size int, list []Listed, _ error) {
	listed := map[Range]bool{}
	for size < len(batches) {
		h, _ := batch.ParseHeader(batches[size:])
		candidates, err := s.abortedAround(h, read)
		if err != nil {
			return size, list, fmt.Errorf("transaction of producer %d at offset %d: %w", h.ProducerID, h.BaseOffset, err)
		}

		if i := candidates.find(h); i >= 0 && !listed[candidates[i]] {
			listed[candidates[i]] = true
			list = append(list, Listed{h.ProducerID, h.BaseOffset})
		}
		size += h.Size
	}
	return size, list, nil
}

var errUndecided = errors.New("no intact marker proves its outcome")

// abortedAround returns ranges that contain a batch if and only if it has aborted records.
func (s *Salvage) abortedAround(h batch.Header, read func(Span) (Frame, error)) (Ranges, error) {
	o, open := s.open[h.ProducerID]
	switch {
	case !h.Transactional() || h.Control():
		return nil, nil
	case open && o.First <= h.BaseOffset, s.undecided[h.ProducerID].Contain(h), !s.wasExamined(h.BaseOffset):
		return nil, errUndecided
	case s.aborted[h.ProducerID].Contain(h):
		return s.aborted[h.ProducerID], nil
	}
	return s.earlier.Between(h.BaseOffset, h.NextOffset(), read)
}

// wasExamined is false for a batch that a failing disk returns now, but did not return for Add.
func (s *Salvage) wasExamined(offset batch.Offset) bool {
	i := sort.Search(len(s.examined), func(i int) bool { return s.examined[i].Last >= offset })
	return i < len(s.examined) && s.examined[i].First <= offset
}
