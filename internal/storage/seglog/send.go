package seglog

import (
	"fmt"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// FreshFor is how long after it was stored a batch is served without another look at its checksum, at most; for half of it at
// least. It was checked on its way in, and a machine that has the memory still holds these very pages: no disk has had a part in them.
const FreshFor = time.Minute

// Freshness knows which end of a log was written lately: two moments, the older one first, and where the log ended then. Whatever
// stands behind such an end was written after its moment, also when the log was cut or replaced since. The zero value
// knows of nothing that is fresh.
type Freshness [2]struct {
	at  time.Time
	end batch.Offset
}

// Due tells whether a moment should be noted before more is written.
func (f *Freshness) Due(now time.Time) bool { return now.Sub(f[1].at) >= FreshFor/2 }

// Note notes where the log ends (Log.NextOffset), as seen no earlier than now.
func (f *Freshness) Record(now time.Time, end batch.Offset) {
	f[0] = f[1]
	f[1].at, f[1].end = now, end
}

// Covers tells whether all from an offset on was written within FreshFor.
func (f *Freshness) Covers(now time.Time, from batch.Offset) bool {
	for _, moment := range f {
		if from >= moment.end && now.Sub(moment.at) < FreshFor {
			return true
		}
	}
	return false
}

// Offsets returns the offset of the first record of the range, and the one behind its last.
func (r Range) Offsets() (first, next batch.Offset) { return r.first, r.next }

// InPlace tells whether the batch that the index promises begins where the range does, by its header alone. When it is false, Read
// says what is wrong.
func (r Range) HeaderMatches() bool {
	var header [batch.HeaderSize]byte
	if readFull(r.segment.file, header[:], r.Position) != nil {
		return false
	}
	h, ok := batch.ParseHeader(header[:])
	return ok && h.BaseOffset == r.first && h.Term == r.term && h.Size <= r.Length
}

// Send writes the range from its byte number from on to a socket, as vfs.File.SendAt does, and returns how many bytes that took.
// Unlike Read it checks none of them. It fails when the segment has been removed.
func (r Range) Send(socket uintptr, from int) (int, error) {
	n, err := r.segment.file.SendAt(socket, r.Position+int64(from), r.Length-from)
	if err != nil {
		return n, fmt.Errorf("send offset %d from %s: %w", r.first, r.segment.name, err)
	}
	return n, nil
}
