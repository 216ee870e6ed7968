package sim

import (
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// restorer reads a compacted partition from its start to its end, as an application that restores
// its state does, and checks that it gets the tombstone of every deleted key whose value it got. It
// reads in bursts, each from another replica.
type restorer struct {
	world    *world
	spec     *groupSpec
	deadline time.Duration // delete.retention.ms after its start
	next     batch.Offset
	last     map[string]batch.Offset // the last record that it got for each key
	sources  map[*member]bool
}

// restore starts a restorer.
func (w *world) restore(spec *groupSpec) {
	r := &restorer{
		world: w, spec: spec, deadline: w.now + w.swarm.Settings.Compaction.DeleteRetention, next: spec.ledger.logStart,
		last: map[string]batch.Offset{}, sources: map[*member]bool{},
	}
	// A tombstone can vanish only near the end, so the first burst often stops there.
	r.read(spec.ledger.high - batch.Offset(w.rng.Int64N(int64(spec.ledger.high)+1)>>w.rng.IntN(5)))
}

// read reads up to offset stop or the log end, and schedules the rest.
func (r *restorer) read(stop batch.Offset) {
	w := r.world
	if w.now > r.deadline || w.closing {
		return
	}
	consume := w.consumeKeyed
	if w.transacting() {
		consume = w.consumeCommitted
	}
	if m := r.pickReplica(); m != nil {
		for from := batch.Offset(-1); from < r.next && r.next < stop; {
			from, r.sources[m] = r.next, true
			r.next = consume(m, from, 1024, func(at batch.Offset) { r.last[r.spec.ledger.keyed.records[at].key] = at })
		}
		if status := m.partition.Status(); status.Ready && r.next >= status.LastStable {
			r.finish()
			return
		}
	}
	w.after(w.between(time.Millisecond, r.deadline-w.now), func() { r.read(r.spec.ledger.high) })
}

// pickReplica returns the leader or any other replica, or nil. A node serves no reads from a replica
// that lags for long, so neither is one picked whose compaction state is long out of date.
func (r *restorer) pickReplica() *member {
	w, states := r.world, r.spec.ledger.keyed.states
	m := w.leader(r.spec)
	if w.chance(300) {
		m = w.replica(r.spec, r.spec.nodes[w.rng.IntN(len(r.spec.nodes))])
	}
	if m == nil || m.process.frozen {
		return nil
	}
	applied := m.partition.Status().Compaction
	for _, s := range slices.Backward(states) {
		if s.Compaction == applied {
			return m
		}
		if w.now-s.seen > w.swarm.Settings.Compaction.DeleteRetention/2 {
			break
		}
	}
	return nil
}

func (r *restorer) finish() {
	w, k := r.world, r.spec.ledger.keyed
	if len(r.sources) > 1 {
		w.counts[restoresAcross]++
	}
	missed := batch.Offset(-1) // the lowest, so that the report does not depend on the map's order
	for key, at := range r.last {
		if newest := k.newest[key]; at != newest && newest < r.next && k.records[at].value != nil && (missed < 0 || newest < missed) {
			missed = newest
		}
	}
	if missed >= 0 {
		key := k.records[missed].key
		w.fail("group %d: a consumer got key %s at offset %d, and missed its tombstone at %d", r.spec.group, key, r.last[key], missed)
	}
}

// consumeKeyed is consume for a partition with gaps. It passes the offsets of the records to see.
func (w *world) consumeKeyed(m *member, from batch.Offset, most int, see func(batch.Offset)) batch.Offset {
	status, k := m.partition.Status(), m.spec.ledger.keyed
	data := w.fetch(m, from, most)
	if status.Ready && status.Withholding && from < status.Compaction.Mark {
		w.counts[readsWithheld]++
	}
	// A missed tombstone needs several rare events in a row, so its first one is checked too.
	if mark := status.Compaction.Mark; len(data) > 0 && from < mark && m.log.Prefix().Manifest().CleanPoint < mark {
		w.fail("node %d group %d: served offset %d before cleaning up to the mark at %d", m.process.node.id, m.spec.group, from, mark)
	}
	if int(status.HighWatermark) > len(k.records) {
		return from // only a corrupt replica has had these entries
	}
	next, err := k.checkBatches(data, from, see)
	if err != nil {
		w.fail("node %d group %d: read from offset %d: %v", m.process.node.id, m.spec.group, from, err)
	}
	return next
}
