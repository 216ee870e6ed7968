//go:build !race

// This test counts allocations, and the race detector makes sync.Pool drop buffers.

package record

import (
	"runtime"
	"testing"
)

func TestCompressorStaysWithinWorkingBytes(t *testing.T) {
	plain := make([]byte, 3<<20)
	dst := make([]byte, CompressedBytesMax(len(plain)))
	for _, e := range encodings[1:] {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		if _, err := newCompressor(t, e).Compress(dst, plain); err != nil {
			t.Fatal(err)
		}
		runtime.ReadMemStats(&after)
		if got := after.TotalAlloc - before.TotalAlloc; got > uint64(e.WorkingBytes()) {
			t.Errorf("%v level %d allocated %d bytes, want at most %d", e, e.Level, got, e.WorkingBytes())
		}
	}
}
