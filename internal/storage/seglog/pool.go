package seglog

import (
	"math/bits"
	"runtime"
	"sync"

	"github.com/oncemq/oncemq/internal/sys/offheap"
)

// blockBuffer is reusable memory for appends, which may have the bytes of any log in it. A large one
// is mapped, because on the heap it would cost twice its size. Its bytes are valid only while the
// blockBuffer itself is reachable.
type blockBuffer struct{ bytes []byte }

// blockBuffers has the unused buffers, by the logarithm of their size. Their users limit how many
// there are.
var blockBuffers [bits.UintSize]sync.Pool

// blockBufferBytes returns the size of a buffer for that many bytes: a power of two, and whole blocks.
func blockBufferBytes(size int64) int64 { return 1 << bits.Len64(uint64(blockEnd(size)-1)) }

func poolOf(size int64) *sync.Pool { return &blockBuffers[bits.Len64(uint64(size))] }

// takeBlockBuffer returns a buffer for size bytes, or nil if the system has no memory for it.
func takeBlockBuffer(size int64) *blockBuffer {
	size = blockBufferBytes(size)
	if b, ok := poolOf(size).Get().(*blockBuffer); ok {
		return b
	}

	array, err := offheap.NewBuffer(int(size))
	if err != nil {
		return nil
	}
	b := &blockBuffer{bytes: array.Bytes}
	runtime.AddCleanup(b, (*offheap.Array).Free, &array) // the pool drops unused buffers silently
	return b
}

// giveBack lets any log use b, which may be nil.
func (b *blockBuffer) giveBack() {
	if b != nil {
		poolOf(int64(len(b.bytes))).Put(b)
	}
}
