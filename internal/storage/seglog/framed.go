package seglog

import (
	"cmp"
	"sync"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// On a topic with idempotency keys or share groups, frames separate the batches. A range for each
// would cost a read each, so a range of small batches includes the frames between them, and a read
// leaves those out.
const (
	// smallBytes is the size below which a batch, or a series of frames, is cheaper to copy than to
	// give a system call of its own.
	smallBytes = 64 << 10
	// maxFramedBytes limits a range with frames, including those.
	maxFramedBytes = 256 << 10
)

var framedBuffers = sync.Pool{New: func() any { return new([maxFramedBytes]byte) }}

// maySkipTo reports whether the range may take the batch of record b, after frameBytes of frames.
func (r *Range) maySkipTo(b *record, frameBytes int64, framed bool) bool {
	return (r.skipped > 0 || framed && r.Length < smallBytes) && b.term == r.term &&
		0 <= frameBytes && frameBytes < smallBytes && b.length < smallBytes && b.end()-r.Position <= maxFramedBytes
}

// addFramed extends the last range, which has frames, with batches from the start of records. It
// returns the number of records up to the last of them. It is a faster way to call add for the
// thousands of small batches in a fetch, and leaves to add any batch that does not simply continue
// the range. end is the offset after the segment.
func (c *collector) addFramed(records []record, end batch.Offset) (added int) {
	r := &c.ranges[len(c.ranges)-1]
	limit := min(c.limit, end)
	room := c.maxBytes - c.bytes
	length, position, next := 0, r.Position+int64(r.Length+r.skipped), r.next

	for i := 0; i+1 < len(records) && i-added < longRun; i++ {
		b := &records[i]
		if b.offset != next {
			break
		}
		if b.kind != KindBatch {
			continue
		}

		after := records[i+1].offset
		if after <= next || after > limit || length+int(b.length) > room || !r.maySkipTo(b, int64(b.position)-position, true) {
			break
		}
		length, position, next = length+int(b.length), b.end(), after
		added = i + 1
	}

	c.bytes += length
	r.Length += length
	r.skipped = int(position-r.Position) - r.Length
	r.next = next
	return added
}

// readAroundFrames is readInto for a range with frames. A corrupt frame may end the valid prefix.
// It fails no Read, since the next one starts at the batch behind it.
func (r Range) readAroundFrames(b []byte, verifyCRC bool) (complete int, _ error) {
	buffer := framedBuffers.Get().(*[maxFramedBytes]byte)
	defer framedBuffers.Put(buffer)
	n, unreadable := r.segment.readPrefix(buffer[:r.Length+r.skipped], r.Position)
	stored := buffer[:n]
	offset := r.first

	for at := 0; complete < len(b); at += framesLength(stored[at:]) {
		size, next, found := batch.StartsWith(stored[at:], offset, r.term)
		if !found || verifyCRC && !batch.CRCMatches(stored[at:at+size]) {
			_, err := r.checkBatch(stored, at, offset) // for the reason
			return complete, cmp.Or(unreadable, err)
		}

		offset = next
		at += size
		if size > len(b)-complete || offset > r.next {
			return 0, r.wrongEnd(offset)
		}
		complete += copy(b[complete:], stored[at-size:at])
	}

	if offset != r.next {
		return 0, r.wrongEnd(offset)
	}
	return complete, nil
}

// framesLength returns the total length of the frames at the start of b. It verifies no CRC: after a
// corrupt length, the expected batch does not follow.
func framesLength(b []byte) (n int) {
	for len(b)-n >= prefixSize && isFrame(b[n:]) {
		length, err := entryLength(b[n:])
		if err != nil || length > int64(len(b)-n) {
			break
		}
		n += int(length)
	}
	return n
}
