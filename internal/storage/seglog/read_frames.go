package seglog

import (
	"cmp"
	"sync"
)

// On a topic with idempotency keys a frame precedes each batch. A range for each would cost a read
// each, so a range of small batches includes the frames between them, and Read leaves those out.
const (
	// smallBytes is the size below which a batch, or a series of frames, is cheaper to copy than to
	// give a system call of its own.
	smallBytes = 64 << 10
	// maxFramedBytes limits a range with frames, including those.
	maxFramedBytes = 256 << 10
)

var framedBuffers = sync.Pool{New: func() any { return new([maxFramedBytes]byte) }}

// maySkipTo reports whether the range may take the batch of record b, after gap bytes of frames.
func (r *Range) maySkipTo(b record, gap int64, keyed bool) bool {
	return (r.skipped > 0 || keyed && r.Length < smallBytes) && b.term == r.term &&
		0 <= gap && gap < smallBytes && b.length < smallBytes && b.end()-r.Position <= maxFramedBytes
}

// readAroundFrames is readInto for a range with frames. A corrupt frame ends the valid prefix. It
// fails no read, since the next one starts at the batch behind it.
func (r Range) readAroundFrames(b []byte) (complete int, _ error) {
	buffer := framedBuffers.Get().(*[maxFramedBytes]byte)
	defer framedBuffers.Put(buffer)
	n, unreadable := r.segment.readPrefix(buffer[:r.Length+r.skipped], r.Position)
	stored, offset := buffer[:n], r.first
	for at := 0; complete < len(b); at += framesLength(stored[at:]) {
		h, err := r.checkBatch(stored, at, offset)
		if err != nil {
			return complete, cmp.Or(unreadable, err)
		}
		offset, at = h.NextOffset(), at+h.Size
		if h.Size > len(b)-complete || offset > r.next {
			return 0, r.wrongEnd(offset)
		}
		complete += copy(b[complete:], stored[at-h.Size:at])
	}
	if offset != r.next {
		return 0, r.wrongEnd(offset)
	}
	return complete, nil
}

// framesLength returns the total length of the valid frames at the start of b.
func framesLength(b []byte) (n int) {
	for len(b)-n >= prefixSize && isFrame(b[n:]) {
		length, err := entryLength(b[n:])
		if err != nil || length > int64(len(b)-n) {
			break
		}
		if _, err := parseFrame(b[n : n+int(length)]); err != nil {
			break
		}
		n += int(length)
	}
	return n
}
