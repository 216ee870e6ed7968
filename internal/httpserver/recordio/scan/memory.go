package scan

import (
	"context"
	"errors"
	"sync/atomic"

	"github.com/oncemq/oncemq/internal/base/memlimit"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/recordclient"
	"github.com/oncemq/oncemq/internal/server/request"
)

const (
	// smallFrameBytesMax is above any fetch response whose first batch is within its limit.
	smallFrameBytesMax = 2 * recordclient.FetchBytes
	// frameBytesMax is above a response with the largest batch that a topic can allow.
	frameBytesMax = 130 << 20
)

// errBusy means that an operation ran out of time while others held the memory that it needs.
var errBusy = errors.New("too many large batches are being read")

// memory limits the batches that all reads hold together. Large ones have their own budgets, so
// that no ordinary read waits behind them. A holder of a frame may wait for a decompressor, but
// never the other way around.
type memory struct {
	smallFrames, largeFrames memlimit.Budget // bytes
	usual, large             memlimit.Budget // decompressors
	// shared decompresses the large batches. Only the holder of large uses it, so a producer waits
	// for at most one read.
	shared *request.Decompressors
	// Without reuse, a search would make as much garbage as it reads.
	frames request.FramePool
	// waitingReads counts the waits for these budgets, except those of sweeps.
	waitingReads atomic.Int32
}

func (m *memory) setLimits(bytes int64) {
	fifth := max(bytes/5, 1)
	m.smallFrames.SetLimit(fifth)
	m.largeFrames.SetLimit(2 * fifth)
	m.usual.SetLimit(max(fifth/request.DecompressedBytesUsual, 1))
	m.large.SetLimit(1)
}

// wanted reports whether an operation is waiting for memory.
func (m *memory) wanted() bool {
	frames := m.smallFrames.Waiters() + m.largeFrames.Waiters()
	decompressors := m.usual.Waiters() + m.large.Waiters()
	return frames+decompressors > 0 || m.shared.LargeWanted()
}

// frame holds a response within the budgets. The zero value holds nothing.
type frame struct {
	bytes    []byte
	reserved memlimit.Reservation
	pooled   *request.Frame // nil unless bytes is from the pool
}

// reserveFrame returns a frame of size bytes. If reuse is set, its bytes are invalid after release.
func (m *memory) reserveFrame(ctx context.Context, size int, reuse, sweeping bool) (f frame, err error) {
	budget := &m.smallFrames
	held := size
	if size > smallFrameBytesMax {
		budget = &m.largeFrames
		reuse = false
	} else if reuse {
		held = request.BufferSize(size)
	}

	if f.reserved, err = m.reserve(ctx, budget, int64(held), sweeping); err != nil {
		return f, err
	}
	if reuse {
		f.pooled = m.frames.Get(size)
		f.bytes = f.pooled.Buf[:size]
	} else {
		f.bytes = make([]byte, size)
	}
	return f, nil
}

func (f *frame) release() {
	if f.pooled != nil {
		f.pooled.Release()
	}
	f.reserved.Release()
	*f = frame{}
}

func (m *memory) reserve(ctx context.Context, b *memlimit.Budget, n int64, sweeping bool) (memlimit.Reservation, error) {
	if reserved, ok := b.ReserveBelow(n, b.Limit()); ok {
		return reserved, nil
	}

	if !sweeping {
		m.waitingReads.Add(1)
		defer m.waitingReads.Add(-1)
	}
	reserved, ok := b.Reserve(n, ctx.Done(), nil)
	if !ok {
		return reserved, errBusy
	}
	return reserved, nil
}

// decompressor decompresses the batches of one fetch response. It must be released.
type decompressor struct {
	memory        *memory
	sweeping      bool
	usual         *record.Decompressor // nil unless reserved is from memory.usual
	reserved      memlimit.Reservation
	releaseShared func() // nil unless reserved is from memory.large
}

// records returns the uncompressed records of batch b, which are valid until the next call or
// release. An error other than errBusy means that the batch cannot be read.
func (d *decompressor) records(ctx context.Context, b []byte, h batch.Header) (plain []byte, err error) {
	if h.Codec() == 0 {
		return b[batch.HeaderSize:], nil
	}

	if d.usual == nil {
		d.release()
		if d.reserved, err = d.memory.reserve(ctx, &d.memory.usual, 1, d.sweeping); err != nil {
			return nil, err
		}
		d.usual = record.NewDecompressor(request.DecompressedBytesUsual)
	}
	plain, err = d.usual.Decompress(h, b[batch.HeaderSize:])
	if !errors.Is(err, record.ErrTooLarge) {
		return plain, err
	}

	// The usual decompressor is released first, so that no ordinary read waits behind a large
	// batch.
	d.release()
	if d.reserved, err = d.memory.reserve(ctx, &d.memory.large, 1, d.sweeping); err != nil {
		return nil, err
	}
	plain, d.releaseShared, err = d.memory.shared.DecompressLargeContext(ctx, b, h)
	if err != nil && errors.Is(err, ctx.Err()) {
		return nil, errBusy
	}

	// The turn also stands for the memory of the result. If a budget has room for that, producers
	// and other reads need not wait while the records are used.
	frames := &d.memory.largeFrames
	if reserved, ok := frames.ReserveBelow(int64(cap(plain)), frames.Limit()); ok {
		d.release()
		d.reserved = reserved
	}
	return plain, err
}

func (d *decompressor) release() {
	if d.releaseShared != nil {
		d.releaseShared()
	}
	d.usual = nil
	d.releaseShared = nil
	d.reserved.Release()
}
