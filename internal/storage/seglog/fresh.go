package seglog

import (
	"fmt"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// FreshFor is the longest time after an append for which a batch is served without verifying its
// checksum again; the shortest is half of it. The batch was verified on arrival and, given enough
// memory, is still in the page cache, untouched by the disk.
const FreshFor = time.Minute

// Freshness tracks the recently written end of a log as two samples of time and log end offset,
// oldest first. Everything at or after a sample's offset was written after its time, even if the
// log was truncated or reset since. In the zero value nothing is fresh.
type Freshness [2]struct {
	at  time.Time
	end batch.Offset
}

// Due reports whether a sample should be recorded before the next write.
func (f *Freshness) Due(now time.Time) bool { return now.Sub(f[1].at) >= FreshFor/2 }

// Record adds a sample. end is Log.NextOffset, read no earlier than now.
func (f *Freshness) Record(now time.Time, end batch.Offset) {
	f[0] = f[1]
	f[1].at = now
	f[1].end = end
}

// Covers reports whether everything from offset from on was written within FreshFor.
func (f *Freshness) Covers(now time.Time, from batch.Offset) bool {
	for _, moment := range f {
		if from >= moment.end && now.Sub(moment.at) < FreshFor {
			return true
		}
	}
	return false
}

// HeaderMatches reports whether the batch header at the start of the range agrees with the index, and
// no ReadChunk of its segment has failed. If not, only Read may return the range.
func (r Range) HeaderMatches() bool {
	var header [batch.HeaderSize]byte
	if r.segment.suspect.Load() || readFull(r.segment.file, header[:], r.Position) != nil {
		return false
	}

	h, ok := batch.ParseHeader(header[:])
	return ok && h.BaseOffset == r.first && h.Term == r.term && h.Size <= r.Length
}

// Send writes a range without frames, starting at byte from, to a socket as vfs.File.SendAt does, and
// returns the number of bytes sent. Unlike Read it verifies nothing. It fails if the segment was
// removed.
func (r Range) Send(socket uintptr, from int) (int, error) {
	n, err := r.segment.file.SendAt(socket, r.Position+int64(from), r.Length-from)
	if err != nil {
		return n, fmt.Errorf("send offset %d from %s: %w", r.first, r.segment.name, err)
	}
	return n, nil
}

// ReadChunk reads a part of the range, starting at byte from, into buffer and returns it. The part has
// at most maxBytes. A range with frames is instead returned whole, without the frames, and buffer
// must have room for that. Like Send, ReadChunk verifies no checksum.
func (r Range) ReadChunk(buffer []byte, from, maxBytes int) (chunk []byte, err error) {
	if r.HasFrames() {
		chunk = buffer[:r.Length]
		_, err = r.readAroundFrames(chunk, false)
	} else {
		chunk = buffer[:min(len(buffer), r.Length-from, maxBytes)]
		err = readFull(r.segment.file, chunk, r.Position+int64(from))
	}

	if err != nil {
		r.segment.suspect.Store(true) // the consumer's next fetch then finds the cause, and starts a repair
		return nil, fmt.Errorf("read offset %d from %s: %w", r.first, r.segment.name, err)
	}
	return chunk, nil
}
