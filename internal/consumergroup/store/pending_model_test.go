package store

import (
	"maps"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/txn"
)

// slot is a partition of a group.
type slot struct {
	group string
	Partition
}

var modelSlots = []slot{{"a", Partition{"t", 0}}, {"a", Partition{"t", 1}}, {"b", Partition{"t", 0}}, {"c", Partition{"u", 0}}}

// pendingModel runs random commits, markers, rewrites and crashes. Each transaction's outcome is
// drawn when it begins, so the model needs no pending offsets: once all markers have arrived, in
// any order, a slot has the last offset that was sent outside an aborted transaction.
type pendingModel struct {
	t     *testing.T
	rng   *rand.Rand
	store *Store
	log   []Record

	want    map[slot]int64
	sent    int64
	open    [4]TxnCommit // by producer; Number is 0 between transactions
	markers []txn.Marker // by number, from 1

	rewriteFrom int    // position in log, or -1
	rewriteNext string // next group
}

func TestPendingOffsetsSurviveACrashAtEveryRecord(t *testing.T) {
	for seed := range uint64(16) {
		m := &pendingModel{t: t, rng: rand.New(rand.NewPCG(seed, 1)), store: replayed(t, nil), want: map[slot]int64{}, rewriteFrom: -1}
		for step := 0; step < 120 && !t.Failed(); step++ {
			before := maps.Clone(m.want)
			records := m.step()
			for n := range len(records) {
				m.checkOutcome(replayed(t, slices.Concat(m.log, records[:n])), before)
			}
			m.log = append(m.log, records...)
			if m.rewriteFrom >= 0 && m.rewriteNext == "" {
				m.log, m.rewriteFrom = m.log[m.rewriteFrom:], -1
			}
			m.checkReplay()
		}
		if t.Failed() {
			t.Fatalf("seed %d", seed)
		}
	}
}

// step makes one change and returns its records.
func (m *pendingModel) step() []Record {
	at, producer := modelSlots[m.rng.IntN(len(modelSlots))], m.rng.IntN(len(m.open))
	m.sent++
	sender, offsets := nonMember(at.group), []Commit{{Partition: at.Partition, Offset: Offset{Offset: m.sent}}}
	switch open, kind := &m.open[producer], m.rng.IntN(20); {
	case kind < 9:
		if open.Number == 0 {
			*open = txnOf(producer, txn.Number(len(m.markers)+1))
			m.markers = append(m.markers, txn.Marker{ProducerID: open.ID, Number: open.Number, Commit: m.rng.IntN(3) > 0})
		}
		mustStore(m.t, m.store.CommitPending(1, sender, *open, offsets))
		if m.markers[open.Number-1].Commit {
			m.want[at] = m.sent
		}
	case kind < 11:
		mustStore(m.t, m.store.Commit(1, sender, offsets))
		m.want[at] = m.sent
	case kind < 13 && open.Number != 0:
		m.store.EndTransaction(1, m.markers[open.Number-1])
		open.Number = 0
	case kind < 14 && len(m.markers) > 0:
		if late := m.markers[m.rng.IntN(len(m.markers))]; m.open[late.ProducerID].Number != late.Number {
			m.store.EndTransaction(1, late)
			if records := m.store.TakeRecords(); len(records) > 0 {
				m.t.Errorf("a repeated marker wrote %d records", len(records))
			}
		}
	case kind < 16:
		return m.crashInRewrite()
	default:
		return m.rewriteChunk()
	}
	return m.store.TakeRecords()
}

// rewriteChunk returns the live records of the next group.
func (m *pendingModel) rewriteChunk() (chunk []Record) {
	if m.rewriteFrom < 0 {
		m.rewriteFrom, m.rewriteNext = len(m.log), ""
	}
	m.rewriteNext = m.store.LiveRecords(m.rewriteNext, func(r Record) bool { chunk = append(chunk, r); return false })
	return chunk
}

// crashInRewrite continues with a replayed store, after a part of a chunk that is never trimmed.
func (m *pendingModel) crashInRewrite() []Record {
	chunk := m.rewriteChunk()
	chunk, m.rewriteFrom = chunk[:m.rng.IntN(len(chunk)+1)], -1
	m.store = replayed(m.t, slices.Concat(m.log, chunk))
	return chunk
}

// checkReplay checks that the log gives the state that is in memory.
func (m *pendingModel) checkReplay() {
	s := replayed(m.t, m.log)
	for _, at := range modelSlots {
		if got, want := s.Stable(at.group, nil), m.store.Stable(at.group, nil); !reflect.DeepEqual(got, want) {
			m.t.Errorf("replayed offsets of %s = %+v, want %+v", at.group, got, want)
		}
	}
	if !slices.Equal(s.OpenTransactions(), m.store.OpenTransactions()) || s.Bytes() != m.store.Bytes() || s.Len() != m.store.Len() {
		m.t.Errorf("replayed transactions = %v, want %v, with as many bytes and groups", s.OpenTransactions(), m.store.OpenTransactions())
	}
	m.checkOutcome(s, m.want)
}

// checkOutcome checks that every stable offset is the one from before the step or the one after it,
// and that all are stable once s has had the markers of its open transactions.
func (m *pendingModel) checkOutcome(s *Store, before map[slot]int64) {
	check := func(mayBeUnstable bool) {
		for _, at := range modelSlots {
			var got int64
			c := s.Stable(at.group, []Partition{at.Partition})[0]
			if c.Offset != nil {
				got = c.Offset.Offset
			}
			if c.Unstable && !mayBeUnstable || !c.Unstable && got != before[at] && got != m.want[at] {
				m.t.Errorf("offset of %v = %d, want %d or %d", at, got, before[at], m.want[at])
			}
		}
	}
	check(true)
	open := s.OpenTransactions()
	for _, i := range m.rng.Perm(len(open)) {
		s.EndTransaction(1, m.markers[open[i].Number-1])
	}
	check(false)
	if memory := s.StateBytes() - s.Bytes() - groupBytes*int64(s.Len()); memory != 0 || s.HasTransactions() {
		m.t.Errorf("after all markers: %d bytes of transactions, want none", memory)
	}
}
