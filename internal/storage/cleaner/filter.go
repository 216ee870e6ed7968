package cleaner

import (
	"errors"
	"math"
	"slices"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
)

// defaultLevels are Kafka's default compression levels by codec. A batch does not record its level.
var defaultLevels = [...]int{0, -1, 0, 9, 3}

// filter removes records from one batch at a time, reusing its codecs and buffer.
type filter struct {
	decompressor *record.Decompressor
	compressors  [len(defaultLevels)]*record.Compressor
	out          []byte
	record       record.Record // passed to callbacks, which would otherwise allocate it
	// parsed counts the uncompressed bytes that parse has seen since the last call of Pace.
	parsed int64
}

// newFilter returns a filter with the decompression limit of Produce. The limit decides which
// batches parse, so it must be the same on all replicas.
func newFilter() *filter { return &filter{decompressor: record.NewDecompressor(record.WindowMax)} }

// parse returns the uncompressed records of batch b, which are valid until the next call, or false
// if they are malformed or too large.
func (f *filter) parse(b []byte, h batch.Header) ([]byte, bool) {
	plain, err := f.decompressor.Decompress(h, b[batch.HeaderSize:])
	if errors.Is(err, record.ErrTooLarge) {
		f.parsed += record.WindowMax
	}
	if f.parsed += int64(len(plain)); err == nil {
		_, err = record.Check(plain, h)
	}
	return plain, err == nil
}

// removesAny reports whether apply would change a batch.
func (f *filter) removesAny(b []byte, h batch.Header, keep func(*record.Record) bool) bool {
	plain, ok := f.parse(b, h)
	if !ok {
		return false
	}
	for f.record = range record.All(plain, h) {
		if !keep(&f.record) {
			return true
		}
	}
	return false
}

// apply returns batch b with only the records that keep accepts, or nil if there are none. The
// result is b itself, or valid until the next call. A batch that does not parse is unchanged, and
// keep sees none of its records.
func (f *filter) apply(b []byte, h batch.Header, keep func(*record.Record) bool) []byte {
	plain, ok := f.parse(b, h)
	if !ok {
		return b
	}
	survivors := batch.Survivors{MaxTimestamp: math.MinInt64}
	var kept []byte // the survivors, once a record is removed
	r, changed := &f.record, false
	leading := 0 // bytes before the first removed record
	for *r = range record.All(plain, h) {
		switch {
		case keep(r):
			survivors = batch.Survivors{Count: survivors.Count + 1, Last: r.Offset, MaxTimestamp: max(survivors.MaxTimestamp, r.Timestamp)}
			if changed {
				kept = append(kept, r.Encoded...)
			} else {
				leading += len(r.Encoded)
			}
		case changed:
		case h.Codec() != 0:
			changed, kept = true, plain[:leading] // in place, behind the iterator
		default:
			f.out = append(slices.Grow(f.out[:0], len(b)), b[:batch.HeaderSize+leading]...)
			changed, kept = true, f.out
		}
	}
	switch {
	case !changed:
		return b
	case survivors.Count == 0:
		return nil
	case h.Codec() != 0:
		kept = f.compress(b, h, kept)
	}
	batch.SetSurvivors(kept, survivors)
	return kept
}

// compress returns the header of b followed by plain in the batch's codec. The result can be larger
// than b, if the client compressed better.
func (f *filter) compress(b []byte, h batch.Header, plain []byte) []byte {
	c := &f.compressors[h.Codec()]
	if *c == nil {
		var err error
		*c, err = record.NewCompressor(record.Encoding{Codec: int(h.Codec()), Level: defaultLevels[h.Codec()]})
		invariant.Check(err == nil, "create a compressor at the default level: %v", err)
	}
	for room := 2 * len(b); ; room = 2 * cap(f.out) {
		f.out = append(slices.Grow(f.out[:0], room), b[:batch.HeaderSize]...)
		n, err := (*c).Compress(f.out[batch.HeaderSize:cap(f.out)], plain)
		if err == nil {
			return f.out[:batch.HeaderSize+n]
		}
		invariant.Check(errors.Is(err, record.ErrNoRoom), "compress the survivors of the batch at offset %d: %v", h.BaseOffset, err)
	}
}
