package record

import (
	"errors"
	"math"
	"slices"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// defaultLevels are Kafka's default compression levels by codec. A batch does not record its level.
var defaultLevels = [...]int{0, -1, 0, 9, 3}

// SharedDecompressor returns the uncompressed records of batch b, up to WindowMax bytes, in memory
// that other callers wait for. The caller must call release, also after an error.
type SharedDecompressor func(b []byte, h batch.Header) (plain []byte, release func(), err error)

// Filter removes records from one batch at a time, reusing its codecs and buffer. The other records
// keep their bytes, and so their offsets and timestamps.
type Filter struct {
	// Parsed counts the uncompressed bytes that the Filter has read. The caller may reset it.
	Parsed int64

	limit        int
	decompressor *Decompressor
	shared       SharedDecompressor // for batches above limit; may be nil
	release      func()             // of shared, or nil
	compressors  [len(defaultLevels)]*Compressor
	out          []byte
	record       Record // passed to callbacks, which would otherwise allocate it
}

// NewFilter returns a Filter for batches of up to limit uncompressed bytes.
func NewFilter(limit int) *Filter { return &Filter{limit: limit, decompressor: NewDecompressor(limit)} }

// NewSharingFilter returns a Filter for batches of up to WindowMax uncompressed bytes. It leaves
// those above UsualBytesMax to shared, unless that is nil.
func NewSharingFilter(shared SharedDecompressor) *Filter {
	if shared == nil {
		return NewFilter(WindowMax)
	}
	f := NewFilter(UsualBytesMax)
	f.shared = shared
	return f
}

// Release ends the use of the result of Parse.
func (f *Filter) Release() {
	f.record = Record{} // it points into the records
	if f.release != nil {
		f.release()
		f.release = nil
	}
}

// Parse returns the uncompressed records of batch b, which are valid until the next call. It fails
// if they are malformed or too large. With a SharedDecompressor, the next call must be Release.
func (f *Filter) Parse(b []byte, h batch.Header) ([]byte, error) {
	plain, err := f.decompressor.Decompress(h, b[batch.HeaderSize:])
	if errors.Is(err, ErrTooLarge) {
		f.Parsed += int64(f.limit)
		if f.shared != nil {
			plain, f.release, err = f.shared(b, h)
		}
	}
	f.Parsed += int64(len(plain))
	if err == nil {
		_, err = Check(plain, h)
	}
	return plain, err
}

// RemovesAny reports whether Compact would change a batch.
func (f *Filter) RemovesAny(b []byte, h batch.Header, keep func(*Record) bool) bool {
	defer f.Release()
	plain, err := f.Parse(b, h)
	if err != nil {
		return false
	}
	for f.record = range All(plain, h) {
		if !keep(&f.record) {
			return true
		}
	}
	return false
}

// Compact returns batch b with only the records that keep accepts, or nil if there are none. The
// batch then ends at its last record. The result is b itself, or valid until the next call. A batch
// that does not parse is unchanged, and keep sees none of its records.
func (f *Filter) Compact(b []byte, h batch.Header, keep func(*Record) bool) []byte {
	out, err := f.filter(b, h, keep, -1)
	if err != nil {
		return b
	}
	return out
}

// Drop is like Compact, but the batch keeps its last offset delta, and so its offsets and
// sequences. It fails if the batch does not parse.
func (f *Filter) Drop(b []byte, h batch.Header, keep func(*Record) bool) ([]byte, error) {
	return f.filter(b, h, keep, h.LastOffset())
}

// filter removes records from b. The batch ends at its last record, but not before the offset last.
func (f *Filter) filter(b []byte, h batch.Header, keep func(*Record) bool, last batch.Offset) ([]byte, error) {
	defer f.Release()
	plain, err := f.Parse(b, h)
	if err != nil {
		return nil, err
	}
	survivors := batch.Survivors{MaxTimestamp: math.MinInt64}
	var kept []byte // the survivors, once a record is removed
	r, changed := &f.record, false
	leading := 0 // bytes before the first removed record
	for *r = range All(plain, h) {
		switch {
		case keep(r):
			survivors = batch.Survivors{Count: survivors.Count + 1, Last: max(r.Offset, last), MaxTimestamp: max(survivors.MaxTimestamp, r.Timestamp)}
			if changed {
				kept = append(kept, r.Encoded...)
			} else {
				leading += len(r.Encoded)
			}
		case changed:
		case h.Codec() != codecNone:
			changed, kept = true, plain[:leading] // in place, behind the iterator
		default:
			f.out = append(slices.Grow(f.out[:0], len(b)), b[:batch.HeaderSize+leading]...)
			changed, kept = true, f.out
		}
	}
	switch {
	case !changed:
		return b, nil
	case survivors.Count == 0:
		return nil, nil
	case h.Codec() != codecNone:
		kept = f.compress(b, h, kept)
	}
	batch.SetSurvivors(kept, survivors)
	return kept, nil
}

// compress returns the header of b followed by plain in the batch's codec. The result can be larger
// than b, if the client compressed better.
func (f *Filter) compress(b []byte, h batch.Header, plain []byte) []byte {
	c := &f.compressors[h.Codec()]
	if *c == nil {
		var err error
		*c, err = NewCompressor(Encoding{Codec: int(h.Codec()), Level: defaultLevels[h.Codec()]})
		invariant.Check(err == nil, "create a compressor at the default level: %v", err)
	}
	for room := 2 * len(b); ; room = 2 * cap(f.out) {
		f.out = append(slices.Grow(f.out[:0], room), b[:batch.HeaderSize]...)
		n, err := (*c).Compress(f.out[batch.HeaderSize:cap(f.out)], plain)
		if err == nil {
			return f.out[:batch.HeaderSize+n]
		}
		invariant.Check(errors.Is(err, ErrNoRoom), "compress the survivors of the batch at offset %d: %v", h.BaseOffset, err)
	}
}
