package request

import (
	"math/bits"
	"runtime"
	"sync"
	"sync/atomic"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/base/memlimit"
)

// Buffer classes double in size, and each has 1/64 extra. A batch of 64 KiB, or of Kafka's default
// max.message.bytes (1 MiB + 12), thus fits the class of that size together with its request.
const (
	classMin = 12 // 4 KiB
	classMax = 27 // 128 MiB
)

func classSize(class int) int {
	return 1<<class + 1<<(class-6)
}

// classOf returns the smallest class that holds size bytes, or a value above classMax if none does.
func classOf(size int) int {
	class := max(bits.Len(uint(max(size, 1)-1)), classMin)
	if class > classMin && size <= classSize(class-1) {
		class--
	}
	return class
}

// BufferSize returns the size of the largest buffer that FramePool.Get returns for size bytes.
func BufferSize(size int) int {
	if class := classOf(size); class <= classMax {
		return classSize(class)
	}
	return size
}

// BufferWithin returns the largest buffer class size that is at most size, or 0 if there is none.
func BufferWithin(size int) int {
	for class := classMax; class >= classMin; class-- {
		if classSize(class) <= size {
			return classSize(class)
		}
	}
	return 0
}

// FramePool recycles buffers for requests and responses. The garbage collector frees buffers that
// stay unused for two cycles. The zero value is ready to use.
type FramePool struct {
	classes   [classMax - classMin + 1]sync.Pool
	hugeBytes int64 // see memlimit.Plan.HugeBuffer
}

// Get returns a frame of at least size bytes with one reference. The buffer is not zeroed.
func (p *FramePool) Get(size int) *Frame {
	if p.hugeBytes > 0 && int64(BufferSize(size)) > p.hugeBytes {
		return hugeFrame(size)
	}
	class := classOf(size)
	if class > classMax {
		return unpooledFrame(size)
	}
	f, _ := p.classes[class-classMin].Get().(*Frame)
	if f == nil {
		f = &Frame{pool: &p.classes[class-classMin], Buf: make([]byte, classSize(class))}
	}
	f.refs.Store(1)
	return f
}

// hugeFrame is unpooledFrame after a garbage collection. The runtime would collect only after the
// allocation, when the previous huge buffer and this one may already exceed the memory limit.
func hugeFrame(size int) *Frame {
	runtime.GC()
	return unpooledFrame(size)
}

// unpooledFrame returns a frame of exactly size bytes with one reference.
func unpooledFrame(size int) *Frame {
	f := &Frame{Buf: make([]byte, size)}
	f.refs.Store(1)
	return f
}

// Frame is a reference-counted buffer. The goroutine that fills and parses it holds one reference,
// and so does each batch in it that its partition has not released yet.
type Frame struct {
	pool *sync.Pool // nil if too large to pool
	Buf  []byte     // always at full length
	refs atomic.Int32
	Mem  memlimit.Reservation // released with the last reference
}

// Retain adds a reference.
func (f *Frame) Retain() {
	f.refs.Add(1)
}

// Release drops a reference. After the last one, the buffer may be reused immediately.
func (f *Frame) Release() {
	refs := f.refs.Add(-1)
	invariant.Check(refs >= 0, "frame released more often than retained")
	if refs > 0 {
		return
	}
	f.Mem.Release()
	if f.pool != nil {
		f.pool.Put(f)
	}
}

// Refs returns the current number of references. It is meant for tests.
func (f *Frame) Refs() int32 {
	return f.refs.Load()
}
