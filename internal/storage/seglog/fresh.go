package seglog

import (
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
