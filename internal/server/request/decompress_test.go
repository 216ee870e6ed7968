package request

import (
	"slices"
	"sync"
	"testing"

	"github.com/oncemq/oncemq/internal/base/memlimit"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/testutil/codectest"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
)

// Concurrent callers get correct results and none blocks forever.
func TestConcurrentDecompression(t *testing.T) {
	f := NewDecompressors(memlimit.Plan{})
	var group sync.WaitGroup
	for i := range 16 {
		group.Go(func() {
			codec := codectest.Codecs[1+i%5]
			for size := range 20 {
				raw := kafkatest.Zeros(codec, size*i*1000)
				h, _ := batch.ParseHeader(raw)
				if err := f.Decompress(nil, raw, h, func(plain []byte) error {
					if len(plain) < size*i*1000 {
						t.Errorf("%s: only %d bytes decompressed", codec.Name, len(plain))
					}
					return nil
				}); err != nil {
					t.Error(err)
				}
			}
		})
	}
	group.Wait()
}

func TestValidateRecordsAllocatesNothing(t *testing.T) {
	var s Env
	raw := kafkatest.Plain(100, "x")
	h, _ := batch.ParseHeader(raw)
	if n := testing.AllocsPerRun(10, func() {
		if _, err := s.ValidateRecords(nil, raw, h, &partition.Status{}, nil); err != nil {
			t.Fatal(err)
		}
	}); n != 0 {
		t.Errorf("allocations = %v, want 0", n)
	}
}

// A memory limit changes how a large batch is decompressed, but not whether it is accepted.
func TestHugeBatchIsDecompressedIntoOneBuffer(t *testing.T) {
	f := NewDecompressors(memlimit.Plan{Limit: 64 << 20})
	raw := kafkatest.Zeros(codectest.Codecs[1], 9<<20)
	h, _ := batch.ParseHeader(raw)
	var size, room int
	err := f.Decompress(nil, raw, h, func(plain []byte) error { size, room = len(plain), cap(plain); return nil })
	if err != nil || size < 9<<20 || room <= DecompressedBytesMax {
		t.Errorf("decompressed %d bytes into a buffer of %d: %v", size, room, err)
	}
}

// At its highest level zstd declares a window of 128 MiB, however small the batch.
func TestSmallBatchWithLargeWindowGetsSmallBuffer(t *testing.T) {
	raw := kafkatest.Zeros(codectest.Codec{Attributes: 4, Pack: func(plain []byte) []byte {
		const magic, window = "\x28\xb5\x2f\xfd", (27 - 10) << 3
		lastRawBlock := []byte{byte(len(plain)<<3 | 1), 0, 0}
		return slices.Concat([]byte(magic), []byte{0, window}, lastRawBlock, plain)
	}}, 10)
	h, _ := batch.ParseHeader(raw)
	f, room := NewDecompressors(memlimit.Plan{Limit: 256 << 20}), 0
	err := f.Decompress(nil, raw, h, func(plain []byte) error { room = cap(plain); return nil })
	if err != nil || room > 1<<20 {
		t.Errorf("decompressed into a buffer of %d bytes, want at most 1 MiB; error: %v", room, err)
	}
}
