package lossrules

import (
	"bytes"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/sections"
	"github.com/oncemq/oncemq/internal/replication/txnstate"
	"github.com/oncemq/oncemq/internal/storage/offlinelog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
)

// Tracker implements offlinelog.TransactionTracker. It finds the transactions that are open after the
// entries that stay, and their markers among the lost ones. Call Load first.
type Tracker struct {
	txns txnstate.State
	// loaded is the offset after the snapshot, and next the one after the entries that stay.
	loaded, next batch.Offset
	// ends has the offset after the last batch of each open transaction, unless that batch precedes
	// the snapshot.
	ends map[batch.ProducerID]batch.Offset
	// markers has the open transactions that a lost entry shows to have ended. A value is nil if the
	// marker itself is unreadable.
	markers map[batch.ProducerID][]byte
}

// Load implements offlinelog.TransactionTracker.
func (t *Tracker) Load(snap snapshot.Snapshot) error {
	txns, err := txnstate.Parse(snap.Sections[sections.TransactionsTag])
	*t = Tracker{
		txns: txns, loaded: snap.NextOffset, next: snap.NextOffset,
		ends: map[batch.ProducerID]batch.Offset{}, markers: map[batch.ProducerID][]byte{},
	}
	return err
}

// Keep implements offlinelog.TransactionTracker.
func (t *Tracker) Keep(e seglog.Entry) error {
	if e.Kind == seglog.KindBegin {
		begin, err := txnstate.ParseBegin(e.Data)
		if err != nil {
			return err
		}
		return t.txns.Begin(begin, t.next)
	}
	if e.Kind != seglog.KindBatch {
		return nil
	}

	h, _ := batch.ParseHeader(e.Data)
	t.next = h.NextOffset()
	switch {
	case !h.Transactional():
		return nil
	case h.Control():
		delete(t.ends, h.ProducerID)
	default:
		t.ends[h.ProducerID] = t.next
	}
	return t.txns.ApplyBatch(h, e.Data)
}

// Lose implements offlinelog.TransactionTracker. A producer's first marker belongs to its open
// transaction, unless a begin frame precedes it. The open transaction's marker was then left out.
func (t *Tracker) Lose(e seglog.Entry) {
	switch e.Kind {
	case seglog.KindBegin:
		if begin, err := txnstate.ParseBegin(e.Data); err == nil {
			t.noteEnd(begin.ID, nil)
		}
	case seglog.KindBatch:
		h, _ := batch.ParseHeader(e.Data)
		if open, ok := t.txns.Find(h.ProducerID); ok && h.Control() && h.ProducerEpoch == open.Epoch {
			t.noteEnd(h.ProducerID, bytes.Clone(e.Data))
		}
	}
}

// noteEnd records the first sign that a producer's open transaction has ended.
func (t *Tracker) noteEnd(id batch.ProducerID, marker []byte) {
	_, open := t.txns.Find(id)
	if _, ended := t.markers[id]; open && !ended {
		t.markers[id] = marker
	}
}

// Open implements offlinelog.TransactionTracker.
func (t *Tracker) Open() (open []offlinelog.Transaction) {
	for _, o := range t.txns.All() {
		offsets := offlinelog.OffsetRange{First: o.FirstOffset, Next: max(t.loaded, t.ends[o.ID])}
		if offsets.Len() > 0 {
			open = append(open, offlinelog.Transaction{Producer: o.ID, Offsets: offsets, Coordinator: o.Coordinator, Marker: t.markers[o.ID]})
		}
	}
	return open
}
