package sim

import (
	"slices"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/partition"
)

// run is where a producer's batches under dedupe.Rules2 lie in the committed log. It comes from
// their terms and offsets, so it does not rely on the leader change entries.
type run struct {
	epoch batch.Epoch
	term  batch.Term // of the newest batch
	// first is the offset of the run's first batch, and recent that of its first batch in term.
	first, recent batch.Offset
}

func newTable(s *Swarm) *table {
	rules := dedupe.Rules2
	if s.Upgrade > 0 {
		rules = dedupe.Rules1
	}
	return &table{Table: dedupe.New(rules, s.floor()), runs: map[batch.ProducerID]*run{}, appendTimes: map[batch.Offset]int64{}}
}

// record applies a committed batch.
func (t *table) record(h batch.Header) {
	t.Record(h.Identity(), h.BaseOffset, h.AppendTime())
	if ms := h.AppendTime(); ms != 0 {
		t.appendTimes[h.BaseOffset] = ms
	}
	switch r := t.runs[h.ProducerID]; {
	case h.ProducerID < 0 || t.Rules() < dedupe.Rules2:
	case r == nil || r.epoch != h.ProducerEpoch:
		t.runs[h.ProducerID] = &run{h.ProducerEpoch, h.Term, h.BaseOffset, h.BaseOffset}
	case r.term != h.Term:
		r.term, r.recent = h.Term, h.BaseOffset
	}
}

// mustRecognize reports whether a retry of s has to succeed however old it is: the producer has
// stored a later batch under another leader, and cannot expire.
func (c *producer) mustRecognize(s *sentBatch) bool {
	r := c.spec.ledger.machine.(*table).runs[c.id]
	return s.done && r != nil && r.epoch == c.epoch && s.base >= r.first && s.base < r.recent &&
		!c.spec.ledger.wasAlone() && c.world.swarm.Expire == 0 && c.world.swarm.Settings.ProducersMax >= c.spec.ledger.producers
}

// checkRetry checks the details of a success. Only a batch that has left the window may lack its
// offset, and any other must have the log append time that is in the log.
func (c *producer) checkRetry(a *attempt, ack partition.Ack) {
	s, l := a.send, c.spec.ledger
	switch ms := ack.Decision.AppendTime; {
	case ack.Base < 0:
		if c.world.counts[ackedWithoutOffset]++; len(c.spec.nodes) == 1 || slices.Contains(c.recent, s) && c.sent-s.position <= maxInFlight {
			c.world.fail("group %d: batch %d of producer %d was acknowledged without an offset", c.spec.group, s.position, s.number)
		}
	case ack.Base >= l.high:
	case ms != l.machine.(*table).appendTimes[ack.Base]:
		c.world.fail("group %d: offset %d was acknowledged with append time %d, which is not in the log", c.spec.group, ack.Base, ms)
	case ms != 0 && ack.Decision.Outcome == dedupe.Duplicate:
		c.world.counts[retriesWithTime]++
	}
}
