package cli

import (
	"maps"
	"slices"
	"sync"

	"github.com/twmb/franz-go/pkg/kgo"
)

// progress decides which offsets a group member may commit: those behind records that the reader of
// the output has taken. It is safe for concurrent use.
type progress struct {
	out *output

	mu sync.Mutex
	// pending is ordered by bytes. The sizes of the output buffer and of the pipe limit its length.
	pending []checkpoint
	ready   map[int32]kgo.EpochOffset // by partition; taken, but not committed yet
}

// checkpoint is an offset that may be committed once the reader has taken that many bytes.
type checkpoint struct {
	bytes     int64
	partition int32
	offset    kgo.EpochOffset
}

func newProgress(out *output) *progress {
	return &progress{out: out, ready: make(map[int32]kgo.EpochOffset)}
}

// start makes the starting offset of a newly assigned partition ready to commit.
func (p *progress) start(partition int32, offset kgo.EpochOffset) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.ready[partition] = offset
}

// add records that a partition is at offset once the reader has taken all that is printed so far.
// Only the goroutine that prints may call it.
func (p *progress) add(partition int32, offset kgo.EpochOffset) {
	p.mu.Lock()
	defer p.mu.Unlock()
	// Records that print nothing share a checkpoint, or nothing would limit their number.
	for i := len(p.pending) - 1; i >= 0 && p.pending[i].bytes == p.out.bytes; i-- {
		if p.pending[i].partition == partition {
			p.pending[i].offset = offset
			return
		}
	}
	if len(p.pending) == cap(p.pending) {
		p.advance()
		p.pending = slices.Grow(p.pending, len(p.pending)+pipeWriteBytes)
	}
	p.pending = append(p.pending, checkpoint{p.out.bytes, partition, offset})
}

// advance moves the checkpoints that the reader has passed to ready. mu must be held.
func (p *progress) advance() {
	taken, _ := p.out.taken()
	passed := 0
	for ; passed < len(p.pending) && p.pending[passed].bytes <= taken; passed++ {
		p.ready[p.pending[passed].partition] = p.pending[passed].offset
	}
	p.pending = slices.Delete(p.pending, 0, passed)
}

// uncommitted returns the offsets that are ready to commit, by partition.
func (p *progress) uncommitted() map[int32]kgo.EpochOffset {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.advance()
	return maps.Clone(p.ready)
}

// committed records that the coordinator has stored an offset.
func (p *progress) committed(partition int32, offset kgo.EpochOffset) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.ready[partition] == offset {
		delete(p.ready, partition)
	}
}

// unread reports whether the reader had records left to take at the last call of uncommitted.
func (p *progress) unread() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.pending) > 0
}

// drop forgets partitions that this member no longer owns.
func (p *progress) drop(partitions []int32) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.pending = slices.DeleteFunc(p.pending, func(c checkpoint) bool { return slices.Contains(partitions, c.partition) })
	for _, partition := range partitions {
		delete(p.ready, partition)
	}
}
