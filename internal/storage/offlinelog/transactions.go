package offlinelog

import (
	"bytes"
	"errors"
	"fmt"
	"slices"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
)

// This file handles the transactions that a loss leaves open.
//
// Suppose that a transaction has the offsets 0 to 999, and that its commit marker at 1000 is lost.
// The records stay, but the leader aborts an open transaction that its coordinator has forgotten,
// so read_committed consumers lose them too. If the lost entries still prove the marker, it is
// therefore appended again. Otherwise the plan names the records.

// Transaction is a transaction that is open at the end of the entries that a log keeps.
type Transaction struct {
	Producer batch.ProducerID
	// Offsets start at the transaction's first record, and include all of its records that stay. They
	// may also include other producers' records.
	Offsets OffsetRange
	// Coordinator is the transaction's partition of __transaction_state. It is -1 if the begin frame
	// is lost, so that no coordinator can end the transaction.
	Coordinator int32
	// Marker is the lost batch that ended the transaction, or nil if that is not proven.
	Marker []byte
}

// TransactionTracker follows the transactions of one log, whose state is opaque here.
type TransactionTracker interface {
	// Load starts from the state in a snapshot.
	Load(snapshot.Snapshot) error
	// Keep applies the next entry that stays. The header of a batch suffices, except for a marker.
	Keep(seglog.Entry) error
	// Lose examines the next readable entry after those that stay. The caller may leave out one
	// entry in total, or any entries that cannot be markers.
	Lose(seglog.Entry)
	// Open returns the open transactions that have records, ascending by producer ID.
	Open() []Transaction
}

// Undecided returns the transactions whose records stay, but may be aborted although they were
// committed. Their offsets start at the new log start or later.
func (l Loss) Undecided() (undecided []Transaction) {
	for _, t := range l.Transactions {
		t.Offsets.First = max(t.Offsets.First, l.Kept().First)
		if t.Marker == nil && t.Offsets.Len() > 0 {
			undecided = append(undecided, t)
		}
	}
	return undecided
}

// PlanTransactions sets Loss.Transactions of a Salvageable group. It changes nothing on disk.
func (i *Inspection) PlanTransactions(cfg raftlog.Config, tracker TransactionTracker) error {
	if err := i.trackTransactions(cfg, tracker); err != nil {
		return fmt.Errorf("read the transactions of group %d: %w", cfg.Identity.Group, err)
	}

	i.Loss.Transactions = nil
	for _, t := range tracker.Open() {
		if t.Marker == nil && i.interrupted != nil {
			t.Marker = i.interrupted.markerOf(t)
		}
		// If the end of the log stays, the coordinator still owes the marker and will send it.
		if i.Loss.Truncates || t.Coordinator < 0 {
			i.Loss.Transactions = append(i.Loss.Transactions, t)
		}
	}
	return nil
}

// trackTransactions passes the kept run to tracker, and then what can be read of the entries after
// it.
func (i *Inspection) trackTransactions(cfg raftlog.Config, tracker TransactionTracker) error {
	snap, end := i.plan.snap, i.plan.run.Next
	if err := tracker.Load(snap); err != nil {
		return err
	}

	next, unreadable := snap.Index+1, raftid.Index(0)
	err := raftlog.NewSalvage(cfg).Walk(next, func(index raftid.Index, e seglog.Entry, _ batch.Header) error {
		if next < end && index != next {
			return errWalked
		}
		unreadable += index - next
		next = index + 1

		switch {
		case index < end:
			return tracker.Keep(e)
		case unreadable > 1:
			// Two entries can be a marker and the begin frame of the producer's next transaction.
			return errWalked
		}
		tracker.Lose(e)
		return nil
	})
	if err != nil && !errors.Is(err, errWalked) {
		return err
	}

	if next < end {
		return &seglog.CorruptionError{File: cfg.Dir, Detail: fmt.Sprintf("entry %d is no longer intact", next)}
	}
	return nil
}

// ReadOpenTransactions returns the transactions that are open at the end of a Raft group that is
// not open, or before its first corruption. It changes nothing.
func ReadOpenTransactions(cfg raftlog.Config, tracker TransactionTracker) ([]Transaction, error) {
	newest, err := raftlog.Closed(cfg).NewestSnapshot()
	if err == nil {
		err = tracker.Load(newest)
	}
	if err == nil {
		err = raftlog.Closed(cfg).ReadAfter(newest, tracker.Keep)
	}
	if err != nil {
		return nil, fmt.Errorf("read the transactions of group %d: %w", cfg.Identity.Group, err)
	}
	return tracker.Open(), nil
}

// restoreMarkers appends the markers of Loss.Transactions, except those that an interrupted call
// has appended.
func (i *Inspection) restoreMarkers(cfg raftlog.Config) error {
	due := decided(i.Loss.Transactions)
	if len(due) == 0 {
		return nil
	}

	return raftlog.Closed(cfg).Amend(func(snap snapshot.Snapshot, last raftid.Index, add func([]seglog.Entry) error) error {
		err := walkEntries(cfg, snap.Index+1, last, func(_ raftid.Index, e seglog.Entry, h batch.Header) error {
			if e.Kind == seglog.KindBatch && h.Control() {
				due = slices.DeleteFunc(due, func(t Transaction) bool { return t.Producer == h.ProducerID && t.Offsets.First <= h.BaseOffset })
			}
			return nil
		})
		if err != nil {
			return err
		}

		// The sync is needed even if nothing is due, because an interrupted call may not have reached it.
		var entries []seglog.Entry
		for _, t := range due {
			entries = append(entries, seglog.Entry{Kind: seglog.KindBatch, Data: bytes.Clone(t.Marker)})
		}
		return add(entries)
	})
}

// decided returns the transactions that have a marker, in a new slice.
func decided(transactions []Transaction) []Transaction {
	return slices.DeleteFunc(slices.Clone(transactions), func(t Transaction) bool { return t.Marker == nil })
}
