package raftgroup

import (
	"bytes"
	"math/bits"
	"sync"
	"unsafe"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// A solo leader sends its entries to no peer, so nothing refers to a batch once it is applied. Its
// buffer is then reused, which spares the garbage collector and the CPU's caches.

// Batches of more than 512 bytes and up to 2 MiB are pooled, in eight sizes per power of two.
const pooledMinBits, pooledMaxBits, pooledStepBits = 9, 21, 3

// payloadPools hold pointers to the first bytes of buffers, since a slice would need an allocation.
var payloadPools [(pooledMaxBits - pooledMinBits) << pooledStepBits]sync.Pool

// payloadPool returns the pool for the data of e and the size of its buffers, or nil.
func payloadPool(e *pb.Entry) (_ *sync.Pool, size int) {
	n := len(e.GetData())
	if n <= 1<<pooledMinBits || n > 1<<pooledMaxBits || raftlog.KindOf(e) != seglog.KindBatch {
		return nil, 0
	}
	power := bits.Len(uint(n-1)) - 1
	shift := power - pooledStepBits
	step := (n - 1 - 1<<power) >> shift
	return &payloadPools[(power-pooledMinBits)<<pooledStepBits+step], 1<<power + (step+1)<<shift
}

// copyPayload returns a copy of the data of e.
func copyPayload(e *pb.Entry) []byte {
	pool, size := payloadPool(e)
	if pool == nil {
		return bytes.Clone(e.GetData())
	}
	if first, ok := pool.Get().(*byte); ok {
		return append(unsafe.Slice(first, size)[:0], e.GetData()...)
	}
	return append(make([]byte, 0, size), e.GetData()...)
}

// recyclePayload releases the data of e, which must be from copyPayload.
func recyclePayload(e *pb.Entry) {
	if pool, _ := payloadPool(e); pool != nil {
		pool.Put(&e.Data[0])
	}
}
