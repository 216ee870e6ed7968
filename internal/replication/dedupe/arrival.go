package dedupe

import (
	"math"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// The log dates a batch only by the clock entry before it, so a producer that writes all the time
// would appear idle for up to a minute. Each replica therefore notes when it applied a producer's
// last batch. This arrival is only displayed: no decision, snapshot or checksum depends on it.

// NoteArrival records the log time, in milliseconds, of the batch that was just recorded for id.
func (t *Table) NoteArrival(id batch.ProducerID, logTime int64) {
	if p := t.producers.get(id); p != nil {
		p.arrival = uint32(min(max(logTime-p.clock, 0), math.MaxUint32))
	}
}

// RewindArrivals moves the arrivals after the last clock entry back to it, for when log time falls
// back. A producer that has stopped would otherwise appear active until log time caught up.
func (t *Table) RewindArrivals() {
	for _, p := range t.producers.all {
		p.arrival = uint32(min(int64(p.arrival), t.clock-p.clock))
	}
}

// Idle returns the milliseconds from the producer's last batch to a log time. For a batch that the
// replica has replayed or got in a snapshot, it counts from the clock entry before that batch.
func (r *ProducerState) Idle(logTime int64) int64 {
	return max(logTime-r.Clock()-int64(r.producer.arrival), 0)
}
