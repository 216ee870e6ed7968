package txnrules

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"

	"github.com/oncemq/oncemq/internal/kafka/txn"
)

var errNotAdded = fmt.Errorf("%w: the partition was not added to the transaction", txn.ErrInvalidState)

// Add handles AddPartitionsToTxn and AddOffsetsToTxn. It adds all participants or none.
func (m *Machine) Add(now Time, req txn.Add, respond func(Reply)) {
	m.start(now, req.TransactionalID, respond, func(now Time, r *request) (Reply, bool) {
		e, err := m.current(req.TransactionalID, req.Pair)
		if err != nil {
			return reject(err)
		}
		if err := m.hearOn(e, req.Connection, req.Located); err != nil {
			return reject(err)
		}

		// A partition must not get a batch of this transaction before the last one's marker.
		if e.lacksMarkers() {
			return wait()
		}

		if err := m.add(now, r, e, req); err != nil {
			return reject(err)
		}
		return m.joined(e), true
	})
}

// Join returns the ongoing transaction to the leader of a participant. With req.Add it is like Add.
func (m *Machine) Join(now Time, req txn.Join, respond func(Reply)) {
	if req.Add {
		add := txn.Add{
			TransactionalID: req.TransactionalID,
			Pair:            req.Pair,
			Participants:    []txn.Participant{req.Participant},
		}
		m.Add(now, add, respond)
		return
	}

	// An old client adds its participants itself, so its join only verifies that it has.
	m.start(now, req.TransactionalID, respond, func(Time, *request) (Reply, bool) {
		e, err := m.current(req.TransactionalID, req.Pair)
		switch {
		case err != nil:
			return reject(err)
		case e.lacksMarkers():
			return wait()
		case e.ongoing == nil || !e.ongoing.has(req.Participant):
			return reject(errNotAdded)
		}
		return m.joined(e), true
	})
}

func (m *Machine) joined(e *entry) Reply {
	return Reply{Pair: e.pair, Ref: txn.Ref{Number: e.ongoing.number, Coordinator: m.env.Partition}}
}

// add begins a transaction if none is ongoing, and adds the participants that it lacks.
func (m *Machine) add(now Time, r *request, e *entry, req txn.Add) error {
	var have, added []txn.Participant
	if e.ongoing != nil {
		have = e.ongoing.participants
	}
	for _, p := range req.Participants {
		if e.ongoing == nil || !e.ongoing.has(p) {
			added = append(added, p)
		}
	}

	// A retry changes nothing, so no limit applies to it.
	if e.ongoing != nil && len(added) == 0 {
		return nil
	}

	slices.SortFunc(added, compareParticipants)
	added = slices.Compact(added)

	// Disabled transactions and a full disk stop only new transactions, so that the ongoing ones
	// can finish.
	settings := m.env.Settings()
	switch {
	case e.ongoing == nil && !settings.Enabled:
		return txn.ErrDisabled
	case len(have)+len(added) > txn.ParticipantsMax:
		return fmt.Errorf("%w: the limit is %d", txn.ErrTooManyParticipants, txn.ParticipantsMax)
	case e.ongoing == nil && settings.DiskFull:
		return ErrDiskFull
	}

	// This check is the last, so that no ID is evicted for a request that fails another one.
	if err := m.makeRoom(now, settings.bytesMax()-participantBytes*int64(len(added)), e.owner, e); err != nil {
		return err
	}

	if e.ongoing == nil {
		// The producer has used its current pair, so it will not retry with the previous one.
		e.previous = txn.NoPair
		e.ongoing = &ongoing{transaction: transaction{number: m.newNumber(), started: m.env.WallClock()}}
		m.begin(now, e, 0)
	}

	for _, p := range added {
		i, _ := slices.BinarySearchFunc(have, p, compareParticipants)
		have = slices.Insert(have, i, p)
	}
	e.ongoing.participants = have

	m.change(now, e)
	r.wrote = true
	return nil
}

func (m *Machine) newNumber() txn.Number {
	for {
		if n := txn.Number(m.env.Random()); n != 0 && m.byNumber[n] == nil {
			return n
		}
	}
}

func (t *transaction) has(p txn.Participant) bool {
	_, found := slices.BinarySearchFunc(t.participants, p, compareParticipants)
	return found
}

func compareParticipants(a, b txn.Participant) int {
	return cmp.Or(bytes.Compare(a.Topic[:], b.Topic[:]), cmp.Compare(a.Partition, b.Partition))
}
