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

// How far the records of a batch are inflated, in bytes. Almost all clients bound a batch by its size before it is compressed,
// 1 MiB by default; only the Java client goes on for as long as the compressed size is small. Beyond 100 MB librdkafka's
// consumers give up (receive.message.max.bytes): such a batch would be stored and never read. 8 MiB is also the window of zstd
// up to level 19.
const (
	DecompressedBytesUsual = 8 << 20
	DecompressedBytesMax   = record.WindowMax
)

// inflaters inflate compressed batches, on the goroutines of the connections that brought them or ask for them: no partition
// waits for it. As many run at once as there are processors, which more could not make faster, so that what they take is
// bounded: some 8 MiB each. A batch that needs more waits for its turn among its like, so bombs keep one processor busy at most.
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

// inflate calls use with the records of a batch as they were before they were compressed; they are valid while it runs.
func (f *Decompressors) Decompress(b []byte, h batch.Header, use func(plain []byte) error) error {
	if h.Codec() == 0 {
		return use(b[batch.HeaderSize:])
	}
	attempt := func(inflater *record.Decompressor) error {
		plain, err := inflater.Decompress(h, b[batch.HeaderSize:])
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
		return fmt.Errorf("%w: more than %d bytes, which clients do not read", err, DecompressedBytesMax)
	}
	return err
}

// lookInside checks the records of a produced batch, and returns its header and their smallest timestamp, as record.Times has
// it. An error is for the client; it would be the same for a retry.
//
// Where the header's largest timestamp is not that of the records it is corrected, as Kafka does it, and not refused: some
// clients have always sent -1 there. Retention and the search by time go by it: a false one would keep data for ever, or hide it.
func (e *Env) ValidateRecords(b []byte, h batch.Header) (_ batch.Header, oldest int64, err error) {
	if h.Codec() != 0 && e.Config.NoCompressedCheck {
		if oldest = h.BaseTimestamp; oldest == -1 { // the first record's, and it has none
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
