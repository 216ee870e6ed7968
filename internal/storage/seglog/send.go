package seglog

import (
	"errors"
	"fmt"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// This file sends fresh batches without verifying their checksums, which a consumer can do itself.
// But a batch's checksum does not cover its base offset, length, term and magic byte, and a consumer
// would follow a wrong base offset past records that it has not read. So those fields are compared
// with the index for every batch.
//
// Nothing here marks a segment or rebuilds an index. After a failure the caller reads the same
// batches with Log.Read, which does both.

// errMarkedCorrupt fails a send that had begun before its segment was marked.
var errMarkedCorrupt = errors.New("segment is marked as corrupt")

// Headers are read one at a time, or headerWindowBytes at once if the batches are smaller than
// closeHeadersBytes. Copying a batch of that size costs about as much as a system call.
const (
	closeHeadersBytes = 12 << 10
	headerWindowBytes = 64 << 10
)

// MaySend reports whether Send and ReadChunk may return the range: its segment is not marked as
// corrupt, and its batch headers agree with the index. Of a range with frames it checks only the first
// header, because ReadChunk checks them all.
func (r Range) MaySend() bool {
	if r.log.isMarked(r.segment) {
		return false
	}

	buffer := framedBuffers.Get().(*[maxFramedBytes]byte)
	defer framedBuffers.Put(buffer)

	var ahead []byte // the bytes from at on that have been read
	at, offset := 0, r.first
	for readBytes := batch.HeaderSize; at < r.Length; {
		if len(ahead) < batch.HeaderSize {
			ahead = buffer[:min(readBytes, r.Length-at)]
			if readFull(r.segment.file, ahead, r.Position+int64(at)) != nil {
				return false
			}
		}

		size, next, ok := batch.StartsWithHeader(ahead, offset, r.term)
		if !ok || r.HasFrames() {
			return ok
		}
		at += size
		offset = next
		ahead = ahead[min(size, len(ahead)):]

		// The next batch is probably as large as this one.
		readBytes = batch.HeaderSize
		if size < closeHeadersBytes {
			readBytes = headerWindowBytes
		}
	}
	return at == r.Length && offset == r.next
}

// Send writes a range without frames, starting at byte from, to a socket as vfs.File.SendAt does, and
// returns the number of bytes sent. It fails if the segment was removed or is marked as corrupt.
func (r Range) Send(socket uintptr, from int) (n int, err error) {
	if r.log.isMarked(r.segment) {
		err = errMarkedCorrupt
	} else {
		n, err = r.segment.file.SendAt(socket, r.Position+int64(from), r.Length-from)
	}

	if err != nil {
		return n, fmt.Errorf("send offset %d from %s: %w", r.first, r.segment.name, err)
	}
	return n, nil
}

// ReadChunk reads a part of the range, starting at byte from, into buffer and returns it. The part has
// at most maxBytes. A range with frames is instead returned whole, without the frames, and buffer
// must have room for that. ReadChunk fails like Send.
func (r Range) ReadChunk(buffer []byte, from, maxBytes int) (chunk []byte, err error) {
	switch {
	case r.log.isMarked(r.segment):
		err = errMarkedCorrupt
	case r.HasFrames():
		chunk = buffer[:r.Length]
		_, err = r.readAroundFrames(chunk, false)
	default:
		chunk = buffer[:min(len(buffer), r.Length-from, maxBytes)]
		err = readFull(r.segment.file, chunk, r.Position+int64(from))
	}

	if err != nil {
		return nil, fmt.Errorf("read offset %d from %s: %w", r.first, r.segment.name, err)
	}
	return chunk, nil
}
