package sim

import (
	"context"
	"errors"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/tools/verify/history"
)

// read reads a random part of the partition from its leader or any other replica.
func (w *world) read(spec *groupSpec) {
	m := w.leader(spec)
	if w.chance(500) {
		m = w.replica(spec, spec.nodes[w.rng.IntN(len(spec.nodes))])
	}
	if m == nil || m.process.frozen {
		return
	}
	s := m.partition.Status()
	from := s.LogStart + batch.Offset(w.rng.Int64N(int64(s.HighWatermark-s.LogStart)+1))
	w.consume(m, from, 4096)
}

// fetch reads batches from an offset. It returns none after an expected error.
func (w *world) fetch(m *member, from batch.Offset, most int) []byte {
	data, err := m.partition.Read(nil, from, most, true)
	m.checkReadError(from, err)
	return data
}

// checkReadError fails the run for an unexpected error. err may be nil.
func (m *member) checkReadError(from batch.Offset, err error) {
	refused := errors.Is(err, raftgroup.ErrNotLeader) || errors.Is(err, raftgroup.ErrOffline) // watch checks why
	if err != nil && !refused && !errors.Is(err, partition.ErrOutOfRange) && !m.expectedCorruption(err) {
		m.process.node.world.fail("node %d group %d: read from offset %d: %v", m.process.node.id, m.spec.group, from, err)
	}
}

// consume reads batches from an offset, records them in the history, and returns the next offset.
func (w *world) consume(m *member, from batch.Offset, most int) batch.Offset {
	if m.spec.ledger.decoded {
		return w.consumeKeyed(m, from, most, func(batch.Offset) {})
	}
	data := w.fetch(m, from, most)
	read := history.Read{Start: from, End: from}
	for len(data) > 0 {
		h, err := batch.CheckStored(data)
		if err != nil {
			w.fail("node %d group %d: read from offset %d: %v", m.process.node.id, m.spec.group, from, err)
			return from
		}
		first, err := history.ParsePayload(data[batch.HeaderSize:h.Size])
		if err != nil {
			w.fail("node %d group %d: batch at offset %d: %v", m.process.node.id, m.spec.group, h.BaseOffset, err)
			return from
		}
		for i := range h.Count {
			if at := h.BaseOffset + batch.Offset(i); at >= from {
				value := history.Value{Producer: first.Producer, Number: first.Number + int64(i)}
				read.Records = append(read.Records, history.Record{Offset: at, Value: value})
			}
		}
		read.End = h.NextOffset()
		data = data[h.Size:]
	}
	m.spec.history.Read(read)
	return read.End
}

// readIndex performs a linearizable read, which must see everything acknowledged before it was
// sent.
func (w *world) readIndex(spec *groupSpec) {
	p := w.node(spec.nodes[w.rng.IntN(len(spec.nodes))]).process
	if m := w.leader(spec); m != nil && w.chance(400) {
		p = m.process
	}
	if w.closing || w.lulled() || p == nil || p.replicas[spec.group] == nil {
		return
	}
	m, floor := p.replicas[spec.group], spec.ledger.acked
	served := false
	var err error
	var high batch.Offset
	ask := func(ctx context.Context) {
		err = m.partition.ReadIndex(ctx)
		high = m.partition.Status().HighWatermark
	}
	heard := func() {
		w.trace.add(w.now, "g%d: ReadIndex at node %d: %d, %v", spec.group, p.node.id, high, err)
		if served && errors.Is(err, raftgroup.ErrNotLeader) {
			w.counts[readsDropped]++
		}
		if err == nil && high < floor {
			w.fail("node %d group %d: high watermark after ReadIndex = %d, want at least the acknowledged %d", p.node.id, spec.group, high, floor)
		}
	}
	p.laterFrom(&high, w.between(20*time.Microsecond, w.swarm.Latency), func() {
		served = m.raft.Leadership().Ready
		w.calls.begin(p, 2*time.Second, ask, heard)
	})
}

// deleteRecords advances the log start offset to a random position.
func (w *world) deleteRecords(spec *groupSpec) {
	m := w.leader(spec)
	if w.closing || w.lulled() || m == nil || m.process.frozen {
		return
	}
	s := m.partition.Status()
	before := s.LogStart + batch.Offset(w.rng.Int64N(int64(s.HighWatermark-s.LogStart)+1))
	if w.chance(200) {
		before = -1
	}
	w.trim(m, before)
}

func (w *world) trim(m *member, before batch.Offset) {
	var start batch.Offset
	var err error
	w.calls.begin(m.process, 2*time.Second, func(ctx context.Context) {
		start, err = m.partition.DeleteRecords(ctx, before)
	}, func() {
		w.trace.add(w.now, "g%d: deleted before %d at %d: %d, %v", m.spec.group, before, m.process.node.id, start, err)
		if err == nil && start < before {
			w.fail("group %d: deleted records before %d, but the log starts at %d", m.spec.group, before, start)
		}
	})
}
