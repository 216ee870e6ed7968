package request

import (
	"errors"
	"fmt"
	"sync"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/base/memlimit"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/replication/partition"
)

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
// replica: a partition copies a batch as soon as it gets it.
func (e *Env) Recompress(b []byte, h batch.Header, plainBytes int, to partition.Compression) (Recompressed, error) {
	const advice = "send smaller batches or raise max.message.bytes"
	if len(b) > to.MaxBatchBytes {
		return Recompressed{}, fmt.Errorf("%w: expected at most %d bytes, got %d: %s", partition.ErrTooLarge, to.MaxBatchBytes, len(b), advice)
	}
	encoding := record.Encoding{Codec: to.Codec, Level: to.Level}
	room := RecompressedBytesMax(plainBytes, to)
	mem, _ := e.Budgets.Recompressed.Reserve(int64(BufferSize(room)+encoding.WorkingBytes()), nil, nil)
	f := e.Frames.Get(room)
	var n int
	err := e.Decompressors.Decompress(b, h, func(plain []byte) (err error) {
		n, err = e.compressors.compress(encoding, f.Buf[batch.HeaderSize:room], plain)
		return err
	})
	if err != nil {
		invariant.Check(errors.Is(err, record.ErrNoRoom), "recompress a valid batch to %v: %v", encoding, err)
		f.Release()
		mem.Release()
		return Recompressed{}, fmt.Errorf("%w: expected at most %d bytes after conversion to the topic's compression.type=%v: %s",
			partition.ErrTooLarge, to.MaxBatchBytes, encoding, advice)
	}
	mem.Shrink(int64(len(f.Buf)))
	copy(f.Buf, b[:batch.HeaderSize])
	return Recompressed{f, batch.SetCodec(f.Buf[:batch.HeaderSize+n], int8(to.Codec)), mem}, nil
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
