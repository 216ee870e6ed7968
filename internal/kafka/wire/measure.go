package wire

import (
	"errors"
	"fmt"
	"math"
)

// Limits of a request other than Produce. They admit ten times a large deployment: 100,000
// partitions that each have their own topic, 100,000 names of 249 bytes, or 10,000 topics with all
// their configs.
const (
	// FrameBytesMax limits the bytes after the length field, for APIs with arrays.
	FrameBytesMax = 32 << 20
	// EntriesMax limits Size.Entries.
	EntriesMax = 250_000
	// DetailsMax limits Size.Details.
	DetailsMax = 500_000
	// DecodedBytesMax limits Size.Bytes. Within the other limits, it takes a flood of tagged fields
	// or all limits at once to reach it.
	DecodedBytesMax = 64 << 20
	// StringBytesMax limits each string, as in Kafka. A compact string could be longer, but kmsg
	// cannot encode a response or a record that repeats it.
	StringBytesMax = math.MaxInt16
)

// ErrTooLarge is wrapped by the errors for a request that exceeds a limit.
var ErrTooLarge = errors.New("request too large")

// Size is the size of a decoded request.
type Size struct {
	// Entries counts the array elements that a handler acts on one by one: topics, partitions,
	// consumer groups, members, config resources and ACLs.
	Entries int
	// Details counts the other array elements, such as configs and replicas.
	Details int
	// Tags counts the tagged fields. Their decoded values may alias the body.
	Tags int
	// Bytes is the most that Decode allocates, apart from a few KiB.
	Bytes int64
}

const (
	// tagBytes is the most that kmsg allocates for an unknown tagged field: a 336-byte map.
	tagBytes = 400
	// tagAmplification is the most that kmsg allocates per byte of a known tagged field of the
	// request itself, which may hold a struct with tagged fields of its own.
	tagAmplification = 100
	// pointerBytes is the extra allocation for a nullable string.
	pointerBytes = 16
)

// allocation returns an upper bound on the heap used by n bytes, rounded up to a size class.
func allocation(n int) int64 {
	if n <= 0 {
		return 0
	}
	return int64(n) + int64(n)/4 + 16
}

// Measure returns the decoded size of body without allocating. It fails if body is malformed, or
// with ErrTooLarge if it is well-formed and exceeds a limit. The API must not be Produce.
func (p Prefix) Measure(body []byte) (Size, error) {
	s := p.scanner(body)
	s.fields(p.Key.api().request)
	s.size.Bytes += tagAmplification * int64(s.tags())
	switch {
	case s.bad:
		return Size{}, fmt.Errorf("decode %s v%d request of %d bytes: truncated or invalid length", p.Key, p.Version, len(body))
	case s.longest > StringBytesMax:
		return s.size, p.tooLarge(int64(s.longest), "bytes in one string", StringBytesMax)
	case s.size.Entries > EntriesMax:
		return s.size, p.tooLarge(int64(s.size.Entries), "topics, partitions, groups or other entries", EntriesMax)
	case s.size.Details > DetailsMax:
		return s.size, p.tooLarge(int64(s.size.Details), "configs, replicas or other details", DetailsMax)
	case s.size.Bytes > DecodedBytesMax:
		return s.size, p.tooLarge(s.size.Bytes, "bytes when decoded", DecodedBytesMax)
	}
	return s.size, nil
}

func (p Prefix) tooLarge(n int64, unit string, limit int) error {
	return fmt.Errorf("%w: %s v%d has %d %s, above the limit of %d", ErrTooLarge, p.Key, p.Version, n, unit, limit)
}

// scanner reads over the fields of a request and adds up their decoded size.
type scanner struct {
	reader
	version  int16
	flexible bool
	size     Size
	longest  int // bytes of the longest string
}

func (p Prefix) scanner(body []byte) scanner {
	return scanner{reader: reader{src: body}, version: p.Version, flexible: p.Key.Flexible(p.Version)}
}

func (s *scanner) fields(l layout) {
	for i := range l {
		if l[i].presentIn(s.version) {
			s.field(&l[i])
		}
	}
}

func (s *scanner) field(f *field) {
	switch f.kind {
	case kindFixed:
		s.span(f.size)
	case kindString:
		n := len(s.nullableString(s.flexible))
		s.size.Bytes += pointerBytes + allocation(n)
		s.longest = max(s.longest, n)
	case kindBytes:
		s.nullableBytes(s.flexible)
	case kindOptional:
		if present := s.span(1); present != nil && present[0] != 0xff {
			s.fields(f.element)
			s.tags()
		}
	case kindArray:
		n := s.elements()
		s.size.Bytes += allocation(n * f.size)
		if f.role == roleEntries {
			s.size.Entries += n
		} else {
			s.size.Details += n
		}
		for ; n > 0 && !s.bad; n-- {
			s.fields(f.element)
			if !f.untagged {
				s.tags()
			}
		}
	}
}

// elements reads the length of an array. A null array has no elements.
func (s *scanner) elements() int {
	return max(s.nullableArrayLength(s.flexible, 1), 0)
}

// tags reads the tagged fields at the end of a struct, and returns the bytes of their values.
func (s *scanner) tags() (bytes int) {
	if !s.flexible {
		return 0
	}
	for n := s.uvarint(); n > 0 && !s.bad; n-- {
		s.uvarint()
		bytes += len(s.span(int(s.uvarint())))
		s.size.Tags++
		s.size.Bytes += tagBytes
	}
	return bytes
}
