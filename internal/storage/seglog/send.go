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
	f[1].at, f[1].end = now, end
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

// Offsets returns the offset of the range's first record and the offset after its last.
func (r Range) Offsets() (first, next batch.Offset) { return r.first, r.next }

// HeaderMatches reports whether the range may be used with Send and ReadAt: it includes no frames,
// and the batch header at its start agrees with the index. If not, use Read.
func (r Range) HeaderMatches() bool {
	var header [batch.HeaderSize]byte
	if r.skipped > 0 || readFull(r.segment.file, header[:], r.Position) != nil {
		return false
	}
	h, ok := batch.ParseHeader(header[:])
	return ok && h.BaseOffset == r.first && h.Term == r.term && h.Size <= r.Length
}

// Send writes the range, starting at byte from, to a socket as vfs.File.SendAt does, and returns
// the number of bytes sent. Unlike Read it verifies nothing. It fails if the segment was removed.
func (r Range) Send(socket uintptr, from int) (int, error) {
	n, err := r.segment.file.SendAt(socket, r.Position+int64(from), r.Length-from)
	if err != nil {
		return n, fmt.Errorf("send offset %d from %s: %w", r.first, r.segment.name, err)
	}
	return n, nil
}

// ReadAt fills b from the range, starting at byte from. Like Send it verifies nothing.
func (r Range) ReadAt(b []byte, from int) error {
	if err := readFull(r.segment.file, b, r.Position+int64(from)); err != nil {
		return fmt.Errorf("read offset %d from %s: %w", r.first, r.segment.name, err)
	}
	return nil
}
