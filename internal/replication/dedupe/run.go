package dedupe

import (
	"fmt"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// runMax is half of the sequence space. A sequence further back cannot be told from one ahead.
const runMax = 1 << 30

// run describes the consecutive sequences that a producer has stored in its epoch since the
// partition last had no state for it. Both fields count records back from the next expected
// sequence and stop at runMax, so they stay valid however often the sequence wraps. Both are 0
// until the producer writes under Rules2.
type run struct {
	length uint32 // records since the run began
	recent uint32 // records since the producer's first write under its newest leader
}

// windowRecords returns the number of records in the window, at most runMax.
func (p *producer) windowRecords() uint32 {
	records := uint64(0)
	for i := range int(p.n) {
		records += uint64(distance(p.firstOf(i), p.last[i])) + 1
	}
	return uint32(min(records, runMax))
}

// storedBeforeLeaderChange reports whether all sequences of s are in the run, before the producer's
// first write under its newest leader, and older than the window.
func (p *producer) storedBeforeLeaderChange(s batch.Identity) bool {
	first, last := distance(s.First, p.next()), distance(s.Last, p.next())
	return first <= p.run.length && last <= first && last > max(p.run.recent, p.windowRecords())
}

// extendRun adds a batch that is about to be recorded. leaderStart is the offset of the latest
// leader change.
func (p *producer) extendRun(s batch.Identity, leaderStart batch.Offset, m *expiryWatermarks) {
	if p.n == 0 || s.Epoch != p.epoch {
		p.run = run{}
	} else {
		if p.run.length == 0 {
			// Rules1 kept no run. It includes the window, and began at 0 unless the producer may
			// have expired.
			known := p.windowRecords()
			if !m.covers(s.ID) {
				known = max(known, min(uint32(p.next()), runMax))
			}
			p.run = run{length: known, recent: known}
		}
		if p.base[p.n-1] < leaderStart {
			p.run.recent = 0
		}
	}
	records := distance(s.First, s.Last) + 1
	p.run = run{length: min(p.run.length+records, runMax), recent: min(p.run.recent+records, runMax)}
}

// checkRun verifies (D7).
func (p *producer) checkRun(id batch.ProducerID) error {
	if r := p.run; r != (run{}) && (r.recent < 1 || r.recent > r.length || r.length > runMax || r.length < p.windowRecords()) {
		return fmt.Errorf("check producer %d: invalid run of %d records, %d under the newest leader", id, r.length, r.recent)
	}
	return nil
}
