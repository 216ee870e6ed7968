package request

import (
	"errors"
	"fmt"
	"math"
	"runtime"
	"sync"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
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
	if h.Codec() == 0 {
		return use(b[batch.HeaderSize:])
	}
	attempt := func(decompressor *record.Decompressor) error {
		plain, err := decompressor.Decompress(h, b[batch.HeaderSize:])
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

// ValidateRecords checks the records of a produced batch. It returns the header and the smallest
// timestamp, as defined by record.Times. An error is meant for the client and is not retriable.
//
// Like Kafka, it corrects a wrong max timestamp in b instead of rejecting it, since some clients
// always send -1. Retention and timestamp lookups rely on that field: a wrong value would keep data
// forever or hide it.
func (e *Env) ValidateRecords(b []byte, h batch.Header) (_ batch.Header, oldest int64, err error) {
	if h.Codec() != 0 && e.Config.NoCompressedCheck {
		if oldest = h.BaseTimestamp; oldest == -1 { // the first record has no timestamp
			oldest = math.MaxInt64
		}
		return h, oldest, nil
	}
	var times record.Times
	err = e.Decompressors.Decompress(b, h, func(plain []byte) (err error) {
		times, err = record.Check(plain, h)
		return err
	})
	if err == nil && times.Newest != h.MaxTimestamp {
		h = batch.SetMaxTimestamp(b, times.Newest)
	}
	return h, times.Oldest, err
}
