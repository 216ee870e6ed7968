package gaps

import (
	"cmp"
	"encoding/binary"
	"slices"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// Max is how many gaps a partition remembers, and how many runs of open transactions. All replicas
// must agree on it, because it decides what their snapshots hold.
const Max = 128

// State has the newest gaps after some log entry, and the gap that reaches the log start offset. The
// zero value is that of a partition without any. A State is not safe for concurrent use.
type State struct {
	list List
	// open has the batches of open transactions, ascending. An abort turns them into gaps.
	open []run
	// logStart is the latest log start offset that found a gap or a run.
	logStart batch.Offset
}

// run is consecutive batches of one producer.
type run struct {
	Range
	producer batch.ProducerID
}

// List returns the gaps, which stay as they are when s changes.
func (s *State) List() List { return s.list }

// ApplyTransactional applies a transactional batch or a whole marker.
func (s *State) ApplyTransactional(h batch.Header, data []byte) {
	offsets := Range{First: h.BaseOffset, Next: h.NextOffset()}
	if !h.Control() {
		s.addRun(run{Range: offsets, producer: h.ProducerID})
		return
	}

	added := []Range{offsets}
	s.open = slices.DeleteFunc(s.open, func(r run) bool {
		ended := r.producer == h.ProducerID
		if ended && !batch.Commits(data) {
			added = append(added, r.Range)
		}
		return ended
	})
	s.Add(added)
}

func (s *State) addRun(r run) {
	if n := len(s.open); n > 0 && s.open[n-1].producer == r.producer && s.open[n-1].Next == r.First {
		s.open[n-1].Next = r.Next
		return
	}

	if len(s.open) == Max {
		s.open = slices.Delete(s.open, 0, 1)
	}
	s.open = append(s.open, r)
}

// Add adds gaps, in any order.
func (s *State) Add(added []Range) {
	if len(added) == 0 {
		return
	}

	all := slices.Concat(s.list, added)
	slices.SortFunc(all, func(a, b Range) int { return cmp.Compare(a.First, b.First) })
	merged := all[:1]
	for _, gap := range all[1:] {
		if last := &merged[len(merged)-1]; gap.First <= last.Next {
			last.Next = max(last.Next, gap.Next)
		} else {
			merged = append(merged, gap)
		}
	}

	// The gap that reaches the log start stays however old it is. A group that has stopped in it
	// would otherwise appear to have missed records.
	excess := len(merged) - Max
	merged = slices.DeleteFunc(merged, func(gap Range) bool {
		drop := excess > 0 && (gap.First >= s.logStart || gap.Next < s.logStart)
		if drop {
			excess--
		}
		return drop
	})

	if cap(merged) > 2*Max { // one batch can add thousands
		merged = slices.Clone(merged)
	}
	s.list = merged
}

// SetLogStart applies a log start offset.
func (s *State) SetLogStart(offset batch.Offset) {
	if len(s.list)+len(s.open) > 0 {
		s.logStart = max(s.logStart, offset)
	}
}

// Rewind returns a state for a log that starts at offset start, and whose entries have led to s.
func (s *State) Rewind(start batch.Offset) (earlier State) {
	for _, gap := range s.list {
		if gap.First < start {
			earlier.list = append(earlier.list, Range{First: gap.First, Next: min(gap.Next, start)})
		}
	}
	earlier.SetLogStart(min(s.logStart, start))
	return earlier
}

const (
	stateHeaderBytes = 8 + 2
	runBytes         = RangeBytes + 8
)

// AppendTo appends the encoded state to dst, or nothing if it has neither gaps nor runs.
func (s *State) AppendTo(dst []byte) []byte {
	if len(s.list)+len(s.open) == 0 {
		return dst
	}

	dst = binary.BigEndian.AppendUint64(dst, uint64(s.logStart))
	dst = binary.BigEndian.AppendUint16(dst, uint16(len(s.open)))
	for _, r := range s.open {
		dst = binary.BigEndian.AppendUint64(r.appendTo(dst), uint64(r.producer))
	}
	return s.list.AppendTo(dst)
}

// ParseState decodes what AppendTo has appended, if that was not empty.
func ParseState(b []byte) (State, error) {
	if len(b) <= stateHeaderBytes {
		return State{}, errInvalid
	}
	s := State{logStart: batch.Offset(binary.BigEndian.Uint64(b))}
	runs := int(binary.BigEndian.Uint16(b[8:]))
	b = b[stateHeaderBytes:]
	if runs > Max || len(b) < runs*runBytes {
		return State{}, errInvalid
	}

	for encoded := range slices.Chunk(b[:runs*runBytes], runBytes) {
		offsets, err := parseRange(encoded)
		if err != nil {
			return State{}, err
		}
		producer := batch.ProducerID(binary.BigEndian.Uint64(encoded[RangeBytes:]))
		s.open = append(s.open, run{Range: offsets, producer: producer})
	}

	var err error
	s.list, err = ParseList(b[runs*runBytes:])
	return s, err
}
