package request

import (
	"errors"
	"fmt"
	"math"
	"runtime"
	"sync"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/replication/partition"
)

// Limits on the decompressed size of a batch, in bytes. Almost all clients limit a batch before
// compression, to 1 MiB by default; only the Java client fills it by compressed size. librdkafka
// consumers fail above 100 MB (receive.message.max.bytes), so such a batch could be stored but
// never read. 8 MiB is also zstd's window up to level 19.
const (
	DecompressedBytesUsual = 8 << 20
	DecompressedBytesMax   = record.WindowMax
)

// Decompressors decompresses batches on the connections' goroutines, so that no partition waits for
// it. At most GOMAXPROCS run at a time, using about 8 MiB each. Larger batches are handled one at a
// time, so decompression bombs occupy at most one CPU.
type Decompressors struct {
	usual chan *record.Decompressor
	large *sync.Mutex
}

func newDecompressors() Decompressors {
	n := runtime.GOMAXPROCS(0)
	f := Decompressors{usual: make(chan *record.Decompressor, n), large: new(sync.Mutex)}
	for range n {
		f.usual <- record.NewDecompressor(DecompressedBytesUsual)
	}
	return f
}

// Decompress calls use with the uncompressed records of batch b. They are valid only during the
// call. It fails with record.ErrTooLarge above DecompressedBytesMax.
func (f *Decompressors) Decompress(b []byte, h batch.Header, use func(plain []byte) error) error {
	return f.run((*record.Decompressor).Decompress, b, h, use)
}

// decodeFunc is a method of record.Decompressor.
type decodeFunc func(*record.Decompressor, batch.Header, []byte) ([]byte, error)

func (f *Decompressors) run(decode decodeFunc, b []byte, h batch.Header, use func(plain []byte) error) error {
	if h.Codec() == 0 {
		return use(b[batch.HeaderSize:])
	}
	attempt := func(decompressor *record.Decompressor) error {
		plain, err := decode(decompressor, h, b[batch.HeaderSize:])
		if err != nil {
			return err
		}
		return use(plain)
	}
	usual := <-f.usual
	err := attempt(usual)
	f.usual <- usual
	if !errors.Is(err, record.ErrTooLarge) {
		return err
	}
	f.large.Lock()
	defer f.large.Unlock()
	if err = attempt(record.NewDecompressor(DecompressedBytesMax)); errors.Is(err, record.ErrTooLarge) {
		return fmt.Errorf("%w: more than %d bytes, which clients cannot read", err, DecompressedBytesMax)
	}
	return err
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

// ValidateRecords checks the records of a produced batch for a partition with the given status. An
// error is meant for the client and is not retriable. Config.NoCompressedCheck leaves only
// record.CheckFormat of a compressed batch, unless the batch must be recompressed, or the partition
// needs record keys or idempotency keys. The latter are extracted if scheme is not nil.
//
// Like Kafka, it corrects a wrong max timestamp in b instead of rejecting it, since some clients
// always send -1. Retention and timestamp lookups rely on that field: a wrong value would keep data
// forever or hide it.
func (e *Env) ValidateRecords(b []byte, h batch.Header, status *partition.Status, scheme *keyrules.Scheme) (Validated, error) {
	v := Validated{Header: h, MinTimestamp: h.BaseTimestamp}
	if err := record.CheckFormat(h, b[batch.HeaderSize:]); err != nil {
		return v, err
	}
	if h.Codec() != 0 && e.Config.NoCompressedCheck && !status.NeedsKeys && status.KeyScheme == nil && !MustRecompress(h, status.Compression) {
		if v.MinTimestamp == -1 { // the first record has no timestamp
			v.MinTimestamp = math.MaxInt64
		}
		return v, nil
	}
	var summary record.Summary
	err := e.Decompressors.run((*record.Decompressor).DecompressProduced, b, h, func(plain []byte) (err error) {
		v.PlainBytes = len(plain)
		if summary, err = record.Check(plain, h); err == nil && scheme != nil {
			v.Keys, err = ExtractKeys(scheme, plain, h)
		}
		return err
	})
	v.MinTimestamp, v.Keyless = summary.Oldest, summary.Keyless
	if err == nil && summary.Newest != h.MaxTimestamp {
		v.Header = batch.SetMaxTimestamp(b, summary.Newest)
	}
	return v, err
}

// ExtractKeys returns partition.Submission.Keys for a batch's uncompressed records, or nil and an
// error if they are malformed.
func ExtractKeys(scheme *keyrules.Scheme, plain []byte, h batch.Header) (*keyrules.Keys, error) {
	keys, err := scheme.Extract(plain, h)
	if err != nil {
		return nil, err
	}
	return &keys, nil
}
