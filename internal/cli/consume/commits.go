package consume

import (
	"maps"
	"slices"
	"sync"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/cli/cmdutil"
)

// commitTracker decides which offsets a member of a consumer group may commit. It is safe for
// concurrent use.
//
// A write to a pipe succeeds long before the reader sees the data. If written records were
// committed, a reader that exits early would make the consumer group skip all that is left in the
// pipe. The tracker therefore notes at which byte of the output each record ends, and compares that
// with the bytes that the reader has taken: those written, minus those still in the pipe.
//
// For example, the records at offsets 7, 8 and 9 print 10 bytes each, so offset 8 is pending at
// byte 10, offset 9 at byte 20 and offset 10 at byte 30. With 15 of the 30 bytes still in the pipe,
// only offset 8 is ready to commit. If the reader exits then, the next run starts with record 8, of
// which the reader saw only half.
type commitTracker struct {
	out *output

	mu sync.Mutex
	// pending is ordered by bytes. The sizes of the output buffer and of the pipe limit its length.
	pending []pendingCommit
	ready   map[topicPartition]kgo.EpochOffset // taken, but not committed yet
	stored  map[topicPartition]int64           // the group's offset as this member last saw it
	// suspended holds the partitions that a rebalance has revoked and may assign to this member
	// again. They keep their pending commits, but are not committed.
	suspended map[topicPartition]bool
}

// pendingCommit is an offset that may be committed once the reader has taken that many bytes.
type pendingCommit struct {
	bytes     int64
	partition topicPartition
	offset    kgo.EpochOffset
}

func newCommitTracker(out *output) *commitTracker {
	return &commitTracker{out: out, ready: make(map[topicPartition]kgo.EpochOffset), stored: make(map[topicPartition]int64), suspended: make(map[topicPartition]bool)}
}

// start makes the starting offset of a newly assigned partition ready to commit.
func (p *commitTracker) start(partition topicPartition, offset kgo.EpochOffset) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.ready[partition] = offset
}

// add records that a partition is at offset once the reader has taken all that is printed so far.
// Only the goroutine that prints may call it.
func (p *commitTracker) add(partition topicPartition, offset kgo.EpochOffset) {
	p.mu.Lock()
	defer p.mu.Unlock()
	// Records that print nothing share a pending commit, or nothing would limit their number.
	for i := len(p.pending) - 1; i >= 0 && p.pending[i].bytes == p.out.bytes; i-- {
		if p.pending[i].partition == partition {
			p.pending[i].offset = offset
			return
		}
	}
	if len(p.pending) == cap(p.pending) {
		p.advance()
		p.pending = slices.Grow(p.pending, len(p.pending)+cmdutil.PipeWriteBytes)
	}
	p.pending = append(p.pending, pendingCommit{p.out.bytes, partition, offset})
}

// advance moves the pending commits that the reader has passed to ready. mu must be held.
func (p *commitTracker) advance() {
	taken, _ := p.out.taken()
	passed := 0
	for ; passed < len(p.pending) && p.pending[passed].bytes <= taken; passed++ {
		p.ready[p.pending[passed].partition] = p.pending[passed].offset
	}
	p.pending = slices.Delete(p.pending, 0, passed)
}

// uncommitted returns the offsets that are ready to commit.
func (p *commitTracker) uncommitted() map[topicPartition]kgo.EpochOffset {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.advance()
	offsets := maps.Clone(p.ready)
	maps.DeleteFunc(offsets, func(partition topicPartition, _ kgo.EpochOffset) bool { return p.suspended[partition] })
	return offsets
}

// committed records that the coordinator has stored an offset.
func (p *commitTracker) committed(partition topicPartition, offset kgo.EpochOffset) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.stored[partition] = offset.Offset
	if p.ready[partition] == offset {
		delete(p.ready, partition)
	}
}

// unread reports whether the reader had records left to take at the last call of uncommitted.
func (p *commitTracker) unread() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.pending) > 0
}

// suspend stops the commits of revoked partitions until resume or release is called for them.
func (p *commitTracker) suspend(partitions []topicPartition) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, partition := range partitions {
		p.suspended[partition] = true
	}
}

// resume returns where to continue in an assigned partition, given its committed offset (negative
// if there is none). If this member had the partition before the rebalance and the offset has not
// changed since, that is after the last record printed, which may still be in the pipe.
func (p *commitTracker) resume(partition topicPartition, committed kgo.EpochOffset) kgo.EpochOffset {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.suspended, partition)
	if printed, ok := p.printed(partition); ok && p.stored[partition] == committed.Offset {
		return printed
	}
	p.remove(partition)
	p.stored[partition] = committed.Offset
	return committed
}

// release removes the suspended partitions except those in keep. It reports whether any of them had
// printed records that were not committed.
func (p *commitTracker) release(keep []topicPartition) (uncommitted bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	kept := make(map[topicPartition]bool, len(keep))
	for _, partition := range keep {
		kept[partition] = true
	}
	for partition := range p.suspended {
		if !kept[partition] {
			_, ok := p.printed(partition)
			uncommitted = uncommitted || ok
			p.remove(partition)
		}
	}
	return uncommitted
}

// printed returns the offset after the last record printed from a partition, or false if that is
// committed. mu must be held.
func (p *commitTracker) printed(partition topicPartition) (kgo.EpochOffset, bool) {
	for _, c := range slices.Backward(p.pending) {
		if c.partition == partition {
			return c.offset, true
		}
	}
	offset, ok := p.ready[partition]
	return offset, ok
}

// remove deletes all state of a partition. mu must be held.
func (p *commitTracker) remove(partition topicPartition) {
	p.pending = slices.DeleteFunc(p.pending, func(c pendingCommit) bool { return c.partition == partition })
	delete(p.ready, partition)
	delete(p.stored, partition)
	delete(p.suspended, partition)
}
