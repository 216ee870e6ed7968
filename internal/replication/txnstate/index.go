package txnstate

import (
	"cmp"
	"slices"
	"sort"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// RangesPerFrame is the number of recent ranges at which a leader writes an aborted frame.
const RangesPerFrame = 1024

// Range is an aborted transaction. Its batches are those of the producer from First to Marker.
type Range struct {
	ProducerID    batch.ProducerID
	First, Marker batch.Offset
}

// Frame is the content of an aborted frame: at least one range, ascending by marker.
type Frame []Range

// Span has the lowest and the highest offset of a frame's ranges. The frame is the first of its
// kind in the log after offset Last.
type Span struct{ First, Last batch.Offset }

// Span returns the offsets that the frame covers.
func (f Frame) Span() Span {
	oldest := slices.MinFunc(f, func(a, b Range) int { return cmp.Compare(a.First, b.First) })
	return Span{First: oldest.First, Last: f[len(f)-1].Marker}
}

// Index locates a partition's aborted transactions. It is immutable. A nil Index has none.
type Index struct {
	frames []Span
	recent []Range
}

func newIndex(frames []Span, recent []Range) *Index {
	if len(frames)+len(recent) == 0 {
		return nil
	}
	return &Index{frames: frames, recent: recent}
}

func (x *Index) parts() ([]Span, []Range) {
	if x == nil {
		return nil, nil
	}
	return x.frames, x.recent
}

// from returns the frames and recent ranges that end at or above an offset.
func (x *Index) from(offset batch.Offset) ([]Span, []Range) {
	frames, recent := x.parts()
	firstFrame := sort.Search(len(frames), func(i int) bool { return frames[i].Last >= offset })
	firstRecent := sort.Search(len(recent), func(i int) bool { return recent[i].Marker >= offset })
	return frames[firstFrame:], recent[firstRecent:]
}

// Reaches reports whether an aborted transaction ends at or above an offset.
func (x *Index) Reaches(offset batch.Offset) bool {
	frames, recent := x.from(offset)
	return len(frames)+len(recent) > 0
}

// Between returns the ranges that overlap the offsets [from, to). It calls read for each frame that
// may have one, and returns read's error.
func (x *Index) Between(from, to batch.Offset, read func(Span) (Frame, error)) (Ranges, error) {
	if from >= to {
		return nil, nil
	}

	var found Ranges
	collect := func(ranges []Range) {
		for _, r := range ranges {
			if r.Marker >= from && r.First < to {
				found = append(found, r)
			}
		}
	}

	// Frames ascend by their markers, not by their first offsets. Any later frame may have a long
	// transaction that began before to, so the loop cannot stop early.
	frames, recent := x.from(from)
	for _, span := range frames {
		if span.First < to {
			f, err := read(span)
			if err != nil {
				return nil, err
			}
			collect(f)
		}
	}
	collect(recent)

	// A stable sort keeps each producer's ranges in the order of their offsets.
	slices.SortStableFunc(found, func(a, b Range) int { return cmp.Compare(a.ProducerID, b.ProducerID) })
	return found, nil
}

// Ranges are aborted transactions, ascending by producer ID and then by offset.
type Ranges []Range

// find returns the position of the range that a batch belongs to, or -1.
func (rs Ranges) find(h batch.Header) int {
	if !h.Transactional() {
		return -1
	}

	// A producer's transactions do not overlap, so only the first that ends at or after the batch
	// can contain it.
	i := sort.Search(len(rs), func(i int) bool {
		return rs[i].ProducerID > h.ProducerID || rs[i].ProducerID == h.ProducerID && rs[i].Marker >= h.BaseOffset
	})
	if i == len(rs) || rs[i].ProducerID != h.ProducerID || rs[i].First > h.BaseOffset {
		return -1
	}
	return i
}

// Contain reports whether a batch, or a marker, belongs to one of the transactions.
func (rs Ranges) Contain(h batch.Header) bool { return rs.find(h) >= 0 }

// Listed is an aborted transaction in a fetch response.
type Listed struct {
	ProducerID batch.ProducerID
	// FirstOffset is that of the transaction's first batch or marker in the response.
	FirstOffset batch.Offset
}

// In returns the transactions that have a batch or marker among whole batches, ascending by offset.
// kafkajs relies on that order, and on the absence of any other transaction.
func (rs Ranges) In(batches []byte) (list []Listed) {
	listed := make([]bool, len(rs))
	for len(list) < len(rs) && len(batches) > 0 {
		h, _ := batch.ParseHeader(batches)
		if i := rs.find(h); i >= 0 && !listed[i] {
			listed[i] = true
			list = append(list, Listed{ProducerID: h.ProducerID, FirstOffset: h.BaseOffset})
		}
		batches = batches[h.Size:]
	}
	return list
}
