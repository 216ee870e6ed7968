package keyrules

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"math"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// Encoded sizes in bytes.
const (
	stateBytes = 8 + 4 // between the Change and the spans
	spanBytes  = 8 + 8 + 8
)

// Size returns the length of the state's encoding, which is also about its memory.
func (s *State) Size() int {
	if s == nil {
		return 0
	}
	size := changeBytes + len(s.last.Settings.Header) + stateBytes + s.spans()*spanBytes + s.counts.size()
	if s.last.Settings.Partitions > 0 {
		size += partitionsBytes
	}
	return size
}

// AppendTo appends the state's canonical encoding to dst and returns the result. It contains the
// secret. A nil State appends nothing.
//
//	the payload of a settings entry with the current key floor,
//	log time of the newest removed span i64 (-1: none),
//	u32 count, spans oldest first {log time i64, end offset i64, keys i64},
//	unless all are 0: four counts i64
func (s *State) AppendTo(dst []byte) []byte {
	if s == nil {
		return dst
	}

	dst = s.last.AppendTo(dst)
	dst = order.AppendUint64(dst, uint64(s.removed))

	dst = order.AppendUint32(dst, uint32(s.spans()))
	for i := range s.spans() {
		sp := s.span(i)
		dst = order.AppendUint64(dst, uint64(sp.clock))
		dst = order.AppendUint64(dst, uint64(sp.end))
		dst = order.AppendUint64(dst, uint64(sp.keys))
	}
	return s.counts.appendTo(dst)
}

// Checksum returns a digest of the encoding, or 0 for a nil State. Checksums are logged, so it is
// part of a SHA-256, which reveals nothing of the secret.
func (s *State) Checksum() uint64 {
	if s == nil {
		return 0
	}
	sum := sha256.Sum256(s.AppendTo(make([]byte, 0, s.Size())))
	return order.Uint64(sum[:])
}

// ParseState decodes all of b as written by State.AppendTo; an empty b gives nil. It does not
// retain b, and allocates in proportion to len(b).
func ParseState(b []byte) (*State, error) {
	if len(b) == 0 {
		return nil, nil //nolint:nilnil // a nil State is valid
	}

	c, rest, err := cutChange(b)
	if err != nil {
		return nil, err
	}
	if hasLearned(b) {
		return nil, errors.New("parse key state: its settings have learned keys")
	}
	b = rest
	if len(b) < stateBytes {
		return nil, fmt.Errorf("parse key state: truncated at %d bytes after the settings", len(b))
	}
	s := NewState()
	s.Apply(c)

	s.removed = int64(order.Uint64(b))
	n := int64(order.Uint32(b[8:]))
	b = b[stateBytes:]
	if s.removed < -1 || n > int64(spansMax) || int64(len(b)) < n*spanBytes || n > 0 && !s.Enabled() {
		return nil, fmt.Errorf("parse key state: invalid log time %d, or %d spans in %d bytes with dedup.by=%v",
			s.removed, n, len(b), c.Settings.By)
	}
	if s.counts, err = parseCounts(b[n*spanBytes:]); err != nil {
		return nil, fmt.Errorf("parse key state: %w", err)
	}

	// The last span becomes the open one. Learned keys may be older than removed ones.
	s.closed = make([]span, 0, max(n-1, 0))
	previous := span{end: c.Floor}
	for b = b[:n*spanBytes]; len(b) > 0; b = b[spanBytes:] {
		sp := span{
			clock: int64(order.Uint64(b)),
			end:   batch.Offset(order.Uint64(b[8:])),
			keys:  int64(order.Uint64(b[16:])),
		}
		if sp.clock < previous.clock || sp.end <= previous.end || sp.keys < 1 || sp.keys > math.MaxInt64/2-s.held {
			return nil, fmt.Errorf("parse key state: invalid span %+v after %+v", sp, previous)
		}

		if s.held > 0 {
			s.closed = append(s.closed, s.open)
		}
		s.open = sp
		previous = sp
		s.held += sp.keys
	}
	return s, nil
}
