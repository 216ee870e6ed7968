package sim

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	kafkarecord "github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/sections"
	"github.com/oncemq/oncemq/internal/tools/verify/history"
)

// This file holds the reference model of a compacted partition, and checks that replicas remove
// exactly the replaced records and the expired tombstones.

// keyInterval is how often a new key comes into use and the oldest is left alone, deleted or not.
const keyInterval = 50 * time.Millisecond

// compacts reports whether a seed has Swarm.Compact: every fifth one does.
func compacts(seed uint64) bool { return seed%5 == 0 }

func (w *world) compacting() bool { return w.swarm.Settings.Compaction.Compact }

// keyedLog is every record that a partition with compaction, idempotency keys or transactions
// has committed.
type keyedLog struct {
	records []keyedRecord           // by offset
	newest  map[string]batch.Offset // by key, below linked
	linked  batch.Offset
	// states are the committed compact entries, after the zero state.
	states []compactionState
}

type keyedRecord struct {
	key   string
	value []byte // nil for a tombstone
	id    history.Value
	part  *part        // nil outside transactions
	next  batch.Offset // of the key's next record, or 0
	// end is the record's offset, or for the last one of a batch the batch's last offset. It is -1 for
	// the gap of a duplicate.
	end batch.Offset
}

type compactionState struct {
	sections.Compaction
	seen time.Duration // when a replica first applied it
}

func newKeyedLog() *keyedLog {
	return &keyedLog{newest: map[string]batch.Offset{}, states: []compactionState{{}}}
}

func (k *keyedLog) state() sections.Compaction { return k.states[len(k.states)-1].Compaction }

// appendKeyed appends count records with recent keys. The first is never a tombstone, since its value
// identifies them all.
func (w *world) appendKeyed(b []byte, first history.Value, count int32) []byte {
	for i := range count {
		var value []byte
		if i == 0 || w.chance(400) {
			value = history.AppendPayload(nil, first, history.MinPayloadSize+w.rng.IntN(60))
		}
		b = kafkarecord.Append(b, i, w.compactionKey(), value)
	}
	return b
}

func (w *world) compactionKey() []byte {
	return strconv.AppendInt(nil, int64(w.now/keyInterval)-w.rng.Int64N(w.swarm.Keys), 10)
}

// add records a committed batch. identify gets its first record, unless it is a marker.
func (k *keyedLog) add(h batch.Header, data []byte, p *part, identify func(*kafkarecord.Record) (history.Value, error)) error {
	var last *keyedRecord
	for r, err := range kafkarecord.All(data[batch.HeaderSize:], h) {
		var id history.Value
		if err == nil && last == nil && !h.Control() {
			id, err = identify(&r)
		}
		if err != nil {
			return err
		}
		for ; len(k.records) < int(h.NextOffset()); id.Number++ {
			k.records = append(k.records, keyedRecord{id: id, part: p, end: -1})
		}
		last = &k.records[r.Offset]
		last.key, last.value, last.end = string(r.Key), bytes.Clone(r.Value), r.Offset
	}
	last.end = h.LastOffset()
	return nil
}

// linkBefore lets the records below the last stable offset replace the older ones of their keys.
func (k *keyedLog) linkBefore(stable batch.Offset) {
	for ; k.linked < stable; k.linked++ {
		r := &k.records[k.linked]
		if r.end < 0 || k.hidden(k.linked) {
			continue
		}
		if older, ok := k.newest[r.key]; ok {
			k.records[older].next = k.linked
		}
		k.newest[r.key] = k.linked
	}
}

// hidden reports whether an offset is a marker's or an aborted record's.
func (k *keyedLog) hidden(at batch.Offset) bool {
	p := k.records[at].part
	return p != nil && (p.aborted() || p.marker == at)
}

// asReads returns the records in [from, to) as a consumer would read them if none were removed.
// They leave out the transactions, of which the history does not know.
func (k *keyedLog) asReads(from, to batch.Offset) (reads []history.Read) {
	for at := from; at < to; at++ {
		read := history.Read{Start: at, End: at}
		for ; at < to && k.records[at].part == nil; at++ {
			read.Records, read.End = append(read.Records, history.Record{Offset: at, Value: k.records[at].id}), at+1
		}
		reads = append(reads, read)
	}
	return reads
}

// survives reports whether a record is left after cleaning up to a target with a floor.
func (k *keyedLog) survives(at batch.Offset, c sections.Compaction) bool {
	r := k.records[at]
	if k.hidden(at) {
		return at >= c.Target || at == c.Target-1 && at == r.part.marker
	}
	return r.end >= 0 && (r.end >= c.Target-1 || (r.next == 0 || r.next >= c.Target) && (r.value != nil || r.end >= c.Floor))
}

// checkBatches checks the batches of a read from an offset: each record is the committed one, and
// each offset that it skips may have been removed. It passes the offsets to see, and returns the next.
func (k *keyedLog) checkBatches(data []byte, from batch.Offset, see func(batch.Offset)) (batch.Offset, error) {
	for len(data) > 0 {
		h, err := batch.CheckCompacted(data)
		if err != nil || h.NextOffset() <= from || int(h.NextOffset()) > len(k.records) {
			return from, errors.Join(fmt.Errorf("unexpected batch %+v at offset %d of %d", h, from, len(k.records)), err)
		}
		for r, err := range kafkarecord.All(data[batch.HeaderSize:h.Size], h) {
			if err != nil {
				return from, err
			}
			if r.Offset < from {
				continue
			}
			if err := k.checkRemoved(from, r.Offset); err != nil {
				return from, err
			}
			if want := k.records[r.Offset]; string(r.Key) != want.key || !bytes.Equal(r.Value, want.value) || (r.Value == nil) != (want.value == nil) {
				return from, fmt.Errorf("record at offset %d differs from the committed one", r.Offset)
			}
			see(r.Offset)
			from = r.Offset + 1
		}
		if err := k.checkRemoved(from, h.NextOffset()); err != nil {
			return from, err
		}
		data, from = data[h.Size:], h.NextOffset()
	}
	return from, nil
}

// checkRemoved checks that the committed compact entries allow the removal of the offsets [from, to).
func (k *keyedLog) checkRemoved(from, to batch.Offset) error {
	for at := from; at < to; at++ {
		if k.survives(at, k.state()) {
			return fmt.Errorf("offset %d with key %s is missing at %+v", at, k.records[at].key, k.state())
		}
	}
	return nil
}

// watchCompaction checks a replica of a compacted partition after a turn, and counts its situations.
func (m *member) watchCompaction(before, now partition.Status) {
	w, spec, k := m.process.node.world, m.spec, m.spec.ledger.keyed
	m.compare(m.log.AppliedIndex())
	for i := len(k.states) - 1; i > 0 && k.states[i].seen == 0; i-- {
		k.states[i].seen = w.now
	}
	if first := m.log.FirstOffset(); first > spec.ledger.logStart && m.watched.seen >= m.log.AppliedIndex() {
		w.fail("node %d group %d: prefix and log start at offset %d, the committed log at %d", m.process.node.id, spec.group, first, spec.ledger.logStart)
	}
	if now.Ready && now.Compaction.Mark < before.Compaction.Mark {
		w.counts[marksLowered]++
	}
	w.countIf(txnTargetsHeld, now.Ready && now.Compaction.Target > before.Compaction.Target && now.LastStable < now.HighWatermark)
	switch missed := &m.watched.missed; {
	case *missed == "":
		if m.log.Segments().NextOffset() < k.state().Floor {
			*missed = ledAfterEntries
		}
	case now.Ready:
		w.counts[*missed]++
		*missed = ""
	case before.Compaction.Floor < now.Compaction.Floor:
		w.after(w.between(0, 200*time.Millisecond), func() { w.leadAgain(spec, m.process.node.id) })
	}
}

// checkInstalled checks the prefix of a snapshot that the replica has installed.
func (m *member) checkInstalled() {
	m.checkPrefix()
	if m.watched.missed != "" && len(m.log.Prefix().Manifest().Files) > 0 {
		m.watched.missed = ledAfterPrefix
	}
}

// checkPrefix checks a replica's prefix after it has changed. No record is missing without a reason,
// no value has outlived its tombstone, and a fully cleaned prefix holds nothing else.
func (m *member) checkPrefix() {
	store, k := m.log.Prefix(), m.spec.ledger.keyed
	manifest, goal := store.Manifest(), k.state()
	unread := m.spec.corrupt(m.id) && m.watched.seen < m.log.AppliedIndex()
	if int(manifest.CleanPoint) > len(k.records) || unread && manifest.CleanPoint > goal.Target {
		return // only a corrupt replica has had these entries
	}
	status := m.partition.Status()
	finished := status.Compaction == goal && manifest.CleanPoint == goal.Target && !m.partition.Cleaning().Due
	stored, next := make([]bool, manifest.CleanPoint), manifest.Start
	err := store.EachBatch(next, manifest.CleanPoint, func(_ batch.Header, data []byte) (err error) {
		next, err = k.checkBatches(data, next, func(at batch.Offset) { stored[at] = true })
		return err
	})
	if err == nil {
		err = k.checkRemoved(next, manifest.CleanPoint)
	}
	for at := manifest.Start; at < manifest.CleanPoint && err == nil; at++ {
		newest := k.newest[k.records[at].key]
		switch {
		case !stored[at]:
		case newest < manifest.CleanPoint && !stored[newest] && !k.hidden(at):
			err = fmt.Errorf("offset %d has outlived its key's tombstone at %d", at, newest)
		case finished && at >= status.LogStart && !k.survives(at, goal): // no pass is due for deleted records
			err = fmt.Errorf("offset %d is left after cleaning to %+v", at, goal)
		}
	}
	if err != nil && !m.expectedCorruption(err) {
		m.process.node.world.fail("node %d group %d: prefix: %v", m.process.node.id, m.spec.group, err)
	}
}

// settleCompaction runs the leaders' checks until the tombstones are gone and all replicas have
// cleaned, and then compares their prefixes.
func (w *world) settleCompaction() {
	// A replica keeps the records that are too young by its own clock, so none may stay behind.
	for _, n := range w.nodes {
		n.clock.wall = maxClockOffset
	}
	settled := w.await(drillMax, "the last compaction check", func() error {
		w.checkCompaction()
		w.runUntil(w.now+tickTime, func() bool { return false })
		return w.eachCompacted((*member).checkCleaned)
	})
	digests := map[raftid.Group][sha256.Size]byte{}
	err := w.eachCompacted(func(m *member) error {
		m.checkPrefix()
		from, limit := m.spec.ledger.logStart, m.spec.ledger.keyed.state().Target
		digest, err := m.log.Prefix().Digest(from, limit)
		if other, known := digests[m.spec.group]; known && digest != other && err == nil {
			err = errors.New("digest differs from that of another replica")
		}
		digests[m.spec.group] = digest
		return err
	})
	if settled && err != nil {
		w.fail("%v", err)
	}
}

// eachCompacted checks the intact replicas of all served partitions, up to the first error.
func (w *world) eachCompacted(check func(*member) error) error {
	for _, spec := range w.partitions {
		for _, id := range spec.nodes {
			if m := w.replica(spec, id); m != nil && !spec.newer() && id != spec.corruptNode {
				if err := check(m); err != nil {
					return fmt.Errorf("node %d group %d: %w", id, spec.group, err)
				}
			}
		}
	}
	return nil
}

// checkCleaned returns an error while the replica has work left, or a tombstone that can expire.
func (m *member) checkCleaned() error {
	k, status, manifest := m.spec.ledger.keyed, m.partition.Status(), m.log.Prefix().Manifest()
	goal := k.state()
	if status.Compaction != goal || status.Withholding || m.partition.Cleaning().Due {
		return fmt.Errorf("status is %+v with %+v, want %+v and no pass due", status, m.partition.Cleaning(), goal)
	}
	from := min(max(goal.Floor, status.LogStart), goal.Target)
	if slices.ContainsFunc(k.records[from:goal.Target], func(r keyedRecord) bool { return r.end >= 0 && r.value == nil && r.next == 0 && !r.part.aborted() }) {
		return fmt.Errorf("tombstones above the floor remain at %+v", goal)
	}
	if segments := m.log.Segments().Segments(); len(segments) > 1 && segments[0].NextOffset <= manifest.CleanPoint && manifest.CleanPoint > 0 && m.spec.corruptNode == 0 {
		return fmt.Errorf("segment %+v remains below the clean point %d", segments[0], manifest.CleanPoint)
	}
	return nil
}
