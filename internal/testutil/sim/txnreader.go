package sim

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/txnstate"
)

// This file reads as a read_committed consumer does, and checks that it gets exactly the committed
// records.

// readCommitted reads from a random offset of any replica. Some reads use a view of the log that is
// a while old, as a fetch on a slow disk does.
func (w *world) readCommitted(spec *groupSpec) {
	m := w.replica(spec, spec.nodes[w.rng.IntN(len(spec.nodes))])
	if m == nil || m.process.frozen {
		return
	}
	s, view, delay := m.partition.Status(), m.partition.Stable(), time.Duration(0)
	from := s.HighWatermark - batch.Offset(w.rng.Int64N(int64(s.HighWatermark-s.LogStart)+1)>>w.rng.IntN(4))
	if w.chance(300) {
		delay = w.lateness()
	}
	m.process.later(delay, func() {
		if !m.closed {
			w.consumeStable(m, view, from, 128<<w.rng.IntN(7), func(batch.Offset) {})
		}
	})
}

// readAllCommitted reads a replica of the idle cluster to its end.
func (w *world) readAllCommitted(m *member) {
	s := m.partition.Status()
	if s.LastStable != s.HighWatermark {
		w.fail("node %d group %d: the last stable offset is stuck: %+v", m.process.node.id, m.spec.group, s)
	}
	for next := s.LogStart; next < s.HighWatermark && !w.failed(); {
		from := next
		next = w.consumeCommitted(m, from, 4096, func(batch.Offset) {})
		if next == from && (s.Ready || s.Following) {
			w.fail("node %d group %d: empty read_committed read at offset %d: %+v", m.process.node.id, m.spec.group, from, s)
		} else if next == from {
			return
		}
	}
}

// consumeCommitted is consumeKeyed with read_committed.
func (w *world) consumeCommitted(m *member, from batch.Offset, most int, see func(batch.Offset)) batch.Offset {
	return w.consumeStable(m, m.partition.Stable(), from, most, see)
}

func (w *world) consumeStable(m *member, view partition.StableLog, from batch.Offset, most int, see func(batch.Offset)) batch.Offset {
	s, l := m.partition.Status(), m.spec.ledger
	if s.HighWatermark > l.high {
		return from // only a corrupt replica has had these entries
	}
	data, listed, err := view.Read(nil, from, most, true)
	if errors.Is(err, partition.ErrOutOfRange) && from >= s.LogStart && from <= s.HighWatermark {
		w.fail("node %d group %d: offset %d is out of range for read_committed: %+v", m.process.node.id, m.spec.group, from, s)
	}
	if m.checkReadError(from, err); len(data) == 0 {
		return from
	}
	if h, _ := batch.ParseHeader(data); h.BaseOffset < s.LastStable && bytes.Equal(data, batch.NewGapMarker(h.BaseOffset, batch.NoTerm)) {
		if err := l.keyed.checkRemoved(from, h.NextOffset()); err != nil {
			w.fail("node %d group %d: gap marker in a read from offset %d: %v", m.process.node.id, m.spec.group, from, err)
		}
		return h.NextOffset()
	}
	w.countIf(txnFramesRead, len(listed) > 0 && len(l.txns.frames) > 0 && listed[0].FirstOffset <= l.txns.frames[len(l.txns.frames)-1][1])
	w.countIf(txnFollowerReads, len(listed) > 0 && !s.Ready)
	next, err := l.keyed.checkBatches(data, from, func(at batch.Offset) {
		if !l.keyed.hidden(at) {
			see(at)
		}
	})
	if err == nil {
		err = l.checkFiltered(data, listed, m.log.Prefix().Manifest().CleanPoint)
	}
	if stable := l.txns.stableAt(s.HighWatermark); err == nil && next > stable {
		err = fmt.Errorf("it ends at %d, above the last stable offset %d", next, stable)
	}
	if fresh := view.Fresh(from, most); err == nil && len(fresh) > 0 {
		_, end := fresh[len(fresh)-1].Offsets()
		if end > s.LastStable || slices.ContainsFunc(l.keyed.records[from:end], func(r keyedRecord) bool { return r.part.aborted() }) {
			err = fmt.Errorf("the offsets up to %d are offered without a list, but are aborted or not stable", end)
		}
	}
	if err != nil {
		w.fail("node %d group %d: read_committed read from offset %d: %v", m.process.node.id, m.spec.group, from, err)
	}
	return next
}

// checkFiltered drops aborted batches from a response as Kafka's consumer does, and checks that
// those are the right ones. The list must also be exact, apart from markers in the compacted
// prefix.
func (l *ledger) checkFiltered(data []byte, listed []txnstate.Listed, cleanPoint batch.Offset) error {
	aborting, rest := map[batch.ProducerID]bool{}, listed
	var want []txnstate.Listed
	var seen []*part
	for len(data) > 0 {
		h, _ := batch.ParseHeader(data)
		for ; len(rest) > 0 && rest[0].FirstOffset <= h.LastOffset(); rest = rest[1:] {
			aborting[rest[0].ProducerID] = true
		}
		p := l.keyed.records[h.BaseOffset].part
		switch dropped := h.Transactional() && aborting[h.ProducerID]; {
		case h.Control() && !batch.Commits(data):
			delete(aborting, h.ProducerID)
		case !h.Control() && dropped != p.aborted():
			return fmt.Errorf("with the list %x, a consumer drops offset %d: %t, want %t", listed, h.BaseOffset, dropped, p.aborted())
		}
		// DeleteRecords can leave the clean point inside a batch, which is then still in the Raft log.
		if p.aborted() && h.NextOffset() > cleanPoint && !slices.Contains(seen, p) {
			seen, want = append(seen, p), append(want, txnstate.Listed{ProducerID: p.ID, FirstOffset: h.BaseOffset})
		}
		data = data[h.Size:]
	}
	if !slices.Equal(listed, want) {
		return fmt.Errorf("aborted transactions = %x, want %x", listed, want)
	}
	return nil
}

// watchTransactions checks a replica's last stable offset after a turn, and counts its situations.
func (m *member) watchTransactions(before, now partition.Status) {
	w, l := m.process.node.world, m.spec.ledger
	if now.Offline != nil || now.HighWatermark > l.high {
		return
	}
	if want := max(l.txns.stableAt(now.HighWatermark), now.LogStart); now.LastStable != want {
		w.fail("node %d group %d: last stable offset = %d, want %d", m.process.node.id, m.spec.group, now.LastStable, want)
	}
	w.countIf(txnsInherited, now.Ready && !before.Ready && now.OpenTransactions > 0)
}
