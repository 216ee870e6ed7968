package seglog

import (
	"math/bits"
	"sync"

	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// blockBuffers has the unused buffers of appends, by the logarithm of their capacity. Their users
// limit how many there are.
var blockBuffers [bits.UintSize]sync.Pool

// blockBufferBytes returns the capacity of a buffer for size bytes: a power of two, and whole blocks.
func blockBufferBytes(size int64) int64 { return 1 << bits.Len64(uint64(blockEnd(size)-1)) }

func poolOf(capacity int64) *sync.Pool { return &blockBuffers[bits.Len64(uint64(capacity))] }

// takeBlockBuffer returns an empty buffer for size bytes that suits a direct write. Its capacity may
// have the bytes of any log in it.
func takeBlockBuffer(size int64) []byte {
	capacity := blockBufferBytes(size)
	if b, ok := poolOf(capacity).Get().(*[]byte); ok {
		return (*b)[:0]
	}
	return vfs.AlignedBuffer(int(capacity))[:0]
}

// returnBlockBuffer takes back a result of takeBlockBuffer, or nil.
func returnBlockBuffer(b []byte) {
	if b != nil {
		poolOf(int64(cap(b))).Put(&b)
	}
}
