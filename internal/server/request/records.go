package request

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"runtime"
	"sync"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/base/memlimit"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/security/quota"
)

// Limits on the decompressed size of a batch, in bytes. Almost all clients limit a batch before
// compression, to 1 MiB by default; only the Java client fills it by compressed size. librdkafka
// consumers fail above 100 MB (receive.message.max.bytes), so such a batch could be stored but
// never read. 8 MiB is also zstd's window up to level 19.
const (
	DecompressedBytesUsual = record.UsualBytesMax
	DecompressedBytesMax   = record.WindowMax
)

// Decompressors decompresses batches on the connections' goroutines, so that no partition waits for
// it. At most GOMAXPROCS run at a time, using about 8 MiB each. Larger batches are handled one at a
// time, so decompression bombs occupy at most one CPU.
type Decompressors struct {
	usual chan *record.Decompressor
	large memlimit.Budget // of one batch
	// grownBytes limits a buffer that grows with its batch, which takes several times its final size.
	grownBytes int
}

// NewDecompressors returns the Decompressors of one broker.
func NewDecompressors(plan memlimit.Plan) *Decompressors {
	n := plan.Decompressors(runtime.GOMAXPROCS(0))
	f := &Decompressors{usual: make(chan *record.Decompressor, n)}
	f.grownBytes = int(min(cmp.Or(plan.HugeBuffer(), DecompressedBytesMax), DecompressedBytesMax))
	f.large.SetLimit(1)
	for range n {
		f.usual <- record.NewDecompressor(DecompressedBytesUsual)
	}
	return f
}

// Decompress calls use with the uncompressed records of batch b. They are valid only during the
// call. It fails with record.ErrTooLarge above DecompressedBytesMax. meter, which may be nil, is
// charged for the decompression and for use, but not for the wait for a turn.
func (f *Decompressors) Decompress(meter *quota.Meter, b []byte, h batch.Header, use func(plain []byte) error) error {
	return f.run(meter, (*record.Decompressor).Decompress, b, h, use)
}

// decodeFunc is a method of record.Decompressor.
type decodeFunc func(*record.Decompressor, batch.Header, []byte) ([]byte, error)

func (f *Decompressors) run(
	meter *quota.Meter, decode decodeFunc, b []byte, h batch.Header, use func(plain []byte) error,
) error {
	if h.Codec() == 0 {
		defer meter.StartWork().End()
		return use(b[batch.HeaderSize:])
	}
	if err := f.runUsual(meter, decode, b, h, use); !errors.Is(err, record.ErrTooLarge) {
		return err
	}

	turn, _ := f.large.Reserve(1, nil, nil)
	defer turn.Release()
	defer meter.StartWork().End()
	plain, err := f.decodeLarge(decode, h, b[batch.HeaderSize:])
	if err != nil {
		return err
	}
	return use(plain)
}

// runUsual is run for a batch of up to DecompressedBytesUsual.
func (f *Decompressors) runUsual(
	meter *quota.Meter, decode decodeFunc, b []byte, h batch.Header, use func(plain []byte) error,
) error {
	usual := <-f.usual
	intact := false
	defer func() {
		if !intact { // a panic has left the codec in an unknown state
			usual = record.NewDecompressor(DecompressedBytesUsual)
		}
		f.usual <- usual
	}()
	defer meter.StartWork().End()

	plain, err := decode(usual, h, b[batch.HeaderSize:])
	intact = true
	if err != nil {
		return err
	}
	return use(plain)
}

// DecompressLarge is a record.SharedDecompressor.
func (f *Decompressors) DecompressLarge(b []byte, h batch.Header) (plain []byte, release func(), err error) {
	return f.DecompressLargeContext(context.Background(), b, h)
}

// DecompressLargeContext is like DecompressLarge, but fails with ctx.Err() if ctx ends before the
// caller's turn.
func (f *Decompressors) DecompressLargeContext(
	ctx context.Context, b []byte, h batch.Header,
) (plain []byte, release func(), err error) {
	turn, ok := f.large.Reserve(1, ctx.Done(), nil)
	if !ok {
		return nil, turn.Release, ctx.Err()
	}
	defer func() {
		if release == nil { // after a panic
			turn.Release()
		}
	}()

	plain, err = f.decodeLarge((*record.Decompressor).Decompress, h, b[batch.HeaderSize:])
	return plain, turn.Release, err
}

// LargeWanted reports whether a large batch is waiting for the release of another.
func (f *Decompressors) LargeWanted() bool { return f.large.Waiters() > 0 }

// decodeLarge decodes into a new buffer. The caller holds f.large while it uses the result.
func (f *Decompressors) decodeLarge(decode decodeFunc, h batch.Header, compressed []byte) ([]byte, error) {
	limit := f.grownBytes
	if record.IsZstdWithin(h, compressed, limit) {
		limit = DecompressedBytesMax // the decoder also applies the limit to the declared window
	}
	plain, err := decode(record.NewDecompressor(limit), h, compressed)
	if errors.Is(err, record.ErrTooLarge) && limit < DecompressedBytesMax {
		buf := hugeFrame(BufferSize(DecompressedBytesMax)).Buf
		plain, err = decode(record.NewDecompressorInto(buf, DecompressedBytesMax), h, compressed)
	}
	if errors.Is(err, record.ErrTooLarge) {
		return nil, fmt.Errorf("%w: more than %d bytes, which clients cannot read", err, DecompressedBytesMax)
	}
	return plain, err
}

// Validated describes a batch that has passed ValidateRecords.
type Validated struct {
	Header batch.Header
	// MinTimestamp is the smallest timestamp, as defined by record.Summary.
	MinTimestamp int64
	// PlainBytes is the uncompressed size of the records, or 0 if they were not decompressed.
	PlainBytes int
	// Keyless means that a record without a key was found.
	Keyless bool
	// Keys are the idempotency keys, if they were asked for.
	Keys *keyrules.Keys
}

// ValidateRecords checks the records of a produced batch for a partition with the given status, and
// extracts their idempotency keys if scheme is not nil. It may correct the header in b. An error is
// meant for the client and is not retriable.
func (e *Env) ValidateRecords(
	meter *quota.Meter, b []byte, h batch.Header, status *partition.Status, scheme *keyrules.Scheme,
) (Validated, error) {
	v := Validated{Header: h, MinTimestamp: h.BaseTimestamp}
	work := meter.StartWork()
	err := record.CheckFormat(h, b[batch.HeaderSize:])
	work.End()
	if err != nil {
		return v, err
	}

	// Config.NoCompressedCheck saves the decompression, unless the partition needs the records for
	// their keys, for their idempotency keys or to recompress them.
	needsRecords := status.NeedsKeys || status.KeyScheme != nil || MustRecompress(h, status.Compression)
	if h.Codec() != 0 && e.Config.NoCompressedCheck && !needsRecords {
		if v.MinTimestamp == -1 { // the first record has no timestamp
			v.MinTimestamp = math.MaxInt64
		}
		return v, nil
	}

	var summary record.Summary
	err = e.Decompressors.run(meter, (*record.Decompressor).DecompressProduced, b, h, func(plain []byte) (err error) {
		v.PlainBytes = len(plain)
		summary, err = record.Check(plain, h)
		if err == nil && scheme != nil {
			v.Keys, err = ExtractKeys(scheme, plain, h)
		}
		return err
	})
	v.MinTimestamp = summary.Oldest
	v.Keyless = summary.Keyless

	// As in Kafka, a wrong max timestamp is corrected instead of rejected, since some clients
	// always send -1. Retention and timestamp lookups rely on that field: a wrong value would keep
	// data forever or hide it. In a mirrored batch, the field may hold the source's log append
	// time.
	if err == nil && summary.Newest != h.MaxTimestamp && h.AppendTime() == 0 {
		v.Header = batch.SetMaxTimestamp(b, summary.Newest)
	}
	return v, err
}

// ExtractKeys returns partition.Submission.Keys for a batch's uncompressed records, or nil and an
// error if they are malformed. It returns neither for keys above RawKeyBytesMax, which the partition
// extracts when their turn comes.
func ExtractKeys(scheme *keyrules.Scheme, plain []byte, h batch.Header) (*keyrules.Keys, error) {
	keys, err := scheme.Extract(plain, h)
	if err != nil || keys.RawBytes() > RawKeyBytesMax(scheme, h) {
		return nil, err
	}
	return &keys, nil
}

// RawKeyBytesMax limits Keys.RawBytes for a batch that waits for its partition. The keys of a
// compressed batch could be many times its size.
func RawKeyBytesMax(scheme *keyrules.Scheme, h batch.Header) int {
	if !scheme.TopicScope() {
		return 0
	}
	return min(h.Size, keyrules.RawBytesPerBatchMax) + 2*keyrules.KeysBytesMax(h.Count)
}

// Recompressed is a batch that was converted to its topic's compression.type. It has the identity
// and the records of the original.
type Recompressed struct {
	// Frame starts with the batch. The caller must release it.
	Frame  *Frame
	Header batch.Header
	// Mem covers the frame. The caller must release it.
	Mem memlimit.Reservation
}

// MustRecompress reports whether a batch is not in the codec that its topic requires. As in Kafka,
// a batch in the right codec is stored as it is, whatever its level.
func MustRecompress(h batch.Header, to partition.Compression) bool {
	return to.Enforced && int(h.Codec()) != to.Codec
}

// RecompressedBytesMax returns an upper bound on the size of the batch that Recompress returns.
func RecompressedBytesMax(plainBytes int, to partition.Compression) int {
	return min(batch.HeaderSize+record.CompressedBytesMax(plainBytes), to.MaxBatchBytes)
}

// Recompress returns a converted copy of batch b. h and plainBytes must come from ValidateRecords.
// Like Kafka, it fails if the batch exceeds max.message.bytes either before or after; the error is
// meant for the client.
//
// Recompress waits for Budgets.Recompressed. The wait cannot be canceled, and depends on no disk or
// replica: a partition copies a batch as soon as it gets it. A batch that waits for the check of its
// idempotency keys is the exception, and its connection cancels it if others need the memory.
func (e *Env) Recompress(
	meter *quota.Meter, b []byte, h batch.Header, plainBytes int, to partition.Compression,
) (Recompressed, error) {
	const advice = "send smaller batches or raise max.message.bytes"
	if len(b) > to.MaxBatchBytes {
		return Recompressed{}, fmt.Errorf("%w: expected at most %d bytes, got %d: %s",
			partition.ErrTooLarge, to.MaxBatchBytes, len(b), advice)
	}

	encoding := record.Encoding{Codec: to.Codec, Level: to.Level}
	room := RecompressedBytesMax(plainBytes, to)
	mem, _ := e.Budgets.Recompressed.Reserve(int64(BufferSize(room)+encoding.WorkingBytes()), nil, nil)
	f := e.Frames.Get(room)

	var n int
	err := e.Decompressors.Decompress(meter, b, h, func(plain []byte) (err error) {
		n, err = e.compressors.compress(encoding, f.Buf[batch.HeaderSize:room], plain)
		return err
	})
	if err != nil {
		invariant.Check(errors.Is(err, record.ErrNoRoom), "recompress a valid batch to %v: %v", encoding, err)
		f.Release()
		mem.Release()
		return Recompressed{}, fmt.Errorf(
			"%w: expected at most %d bytes after conversion to the topic's compression.type=%v: %s",
			partition.ErrTooLarge, to.MaxBatchBytes, encoding, advice)
	}

	mem.Shrink(int64(len(f.Buf))) // the encoder is done
	copy(f.Buf, b[:batch.HeaderSize])
	header := batch.SetCodec(f.Buf[:batch.HeaderSize+n], int8(to.Codec))
	return Recompressed{Frame: f, Header: header, Mem: mem}, nil
}

// compressors reuses compressors, which take up to tens of MiB. The garbage collector frees idle
// ones.
type compressors struct {
	pools sync.Map // record.Encoding to *sync.Pool
}

func (c *compressors) compress(encoding record.Encoding, dst, plain []byte) (n int, err error) {
	found, ok := c.pools.Load(encoding)
	if !ok {
		found, _ = c.pools.LoadOrStore(encoding, new(sync.Pool))
	}
	pool := found.(*sync.Pool)

	compressor, _ := pool.Get().(*record.Compressor)
	if compressor == nil {
		if compressor, err = record.NewCompressor(encoding); err != nil {
			return 0, err
		}
	}
	defer pool.Put(compressor)
	return compressor.Compress(dst, plain)
}
