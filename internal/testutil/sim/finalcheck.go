package sim

import (
	"slices"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/partition"
)

// checkFinalState runs the final checks, when nothing is in flight any more.
func (w *world) checkFinalState() {
	for _, n := range w.nodes {
		if n.process != nil && n.process.waiting > 0 {
			w.fail("node %d holds %d batches that no client waits for", n.id, n.process.waiting)
		}
	}
	for _, p := range w.partitions {
		if p.newer() {
			w.checkNewer(p)
			continue
		}
		w.checkPartition(p)
	}
	if w.transacting() && !w.failed() {
		w.checkTransactions()
	}
	w.metadataGroup.checkFinalState()
	if w.failed() {
		return
	}
	w.checkErased()
	w.checkProducerStates()
	w.checkFreed()
}

// checkGaps checks that no gap hides a record, which would understate what a group has missed.
func (w *world) checkGaps(p *groupSpec, s partition.Status) {
	for _, gap := range s.Gaps {
		for at := gap.First; at < gap.Next; at++ {
			if log := p.ledger.keyed; !p.ledger.decoded || log.records[at].end >= 0 && !log.hidden(at) {
				w.fail("group %d: the gap %v has a record at offset %d", p.group, gap, at)
				return
			}
		}
		w.counts[gapsChecked]++
	}
}

// checkPartition reads the whole partition and compares its replicas.
func (w *world) checkPartition(p *groupSpec) {
	m := w.leader(p)
	if m == nil {
		w.fail("group %d has no leader", p.group)
		return
	}
	s := m.partition.Status()
	for _, id := range p.nodes {
		if p.corruptNode == id {
			continue
		}
		other := w.replica(p, id).partition.Status()
		if other.HighWatermark != s.HighWatermark || other.LogStart < s.LogStart || other.Term != s.Term || other.Leader != s.Leader {
			w.fail("group %d: node %d is at %+v, the leader at %+v", p.group, id, other, s)
		}
		if !slices.Equal(other.Gaps, s.Gaps) {
			w.fail("group %d: node %d has the gaps %v, the leader %v", p.group, id, other.Gaps, s.Gaps)
		}
	}
	if w.moving() && s.LogStart > p.ledger.logStart {
		w.fail("group %d starts at offset %d, but only the records before %d were deleted", p.group, s.LogStart, p.ledger.logStart)
	}
	w.checkGaps(p, s)
	p.history.Trim(s.LogStart)
	for next := s.LogStart; next < s.HighWatermark; {
		after := w.consume(m, next, 1<<20)
		if after == next {
			w.fail("group %d: empty read at offset %d", p.group, next)
			return
		}
		next = after
	}
	if s.KeysUnread > 0 {
		w.fail("group %d has yet to learn the keys of %d offsets", p.group, s.KeysUnread)
	}
	if w.deduplicating() {
		if err := p.ledger.keys.checkRefused(); err != nil {
			w.fail("group %d: %v", p.group, err)
		}
	}
	if p.ledger.decoded { // consume has compared what is left with the ledger
		for _, read := range p.ledger.keyed.asReads(s.LogStart, s.HighWatermark) {
			p.history.Read(read)
		}
	}
	if v := p.history.CheckRealTime(); !v.OK() {
		w.fail("group %d: %v", p.group, v)
	}
}

// checkProducerStates makes each replica roll its segment and write a snapshot, by deleting all
// records, and compares the snapshots.
func (w *world) checkProducerStates() {
	ends := map[raftid.Group]batch.Offset{}
	for _, p := range w.partitions {
		if p.newer() {
			continue
		}
		m := w.leader(p)
		ends[p.group] = m.partition.Status().HighWatermark
		w.trim(m, -1)
	}
	w.runUntil(w.now+quietTime, func() bool { return false })
	for _, p := range w.partitions {
		for _, id := range p.nodes {
			if p.corruptNode == id || p.newer() {
				continue
			}
			m := w.replica(p, id)
			m.checkSnapshots()
			if files := m.log.Prefix().Manifest().Files; len(files) > 0 {
				w.fail("group %d: node %d keeps %d prefix files after all records were deleted", p.group, id, len(files))
			}
			compared := false
			for i, known := range m.watched.snapshots {
				compared = compared || known && p.ledger.at(i) != nil && p.ledger.at(i).high == ends[p.group]
			}
			if !compared && ends[p.group] > 0 {
				w.fail("group %d: node %d has no snapshot at the log end, offset %d: snapshots %v, status %+v, segments %+v", p.group, id,
					ends[p.group], m.watched.snapshots, m.partition.Status(), m.log.Segments().Segments())
			}
		}
	}
}
