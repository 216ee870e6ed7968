package txnrules

import (
	"slices"

	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/kafka/txn"
)

const (
	// The limits of the exponential backoff before failed markers are sent again. The maximum is
	// low because consumers wait for the marker, and a failover takes only a fraction of a second.
	backoffMin, backoffMax Time = 10, 500
	// stalledAfter is how long markers may fail before their transaction counts as stalled. They
	// fail in every failover of a participant.
	stalledAfter Time = 10_000
)

// Delivery is one attempt to write a marker.
type Delivery struct {
	Participant txn.Participant
	Marker      txn.Marker
}

// delivery is the progress of a transaction's markers.
type delivery struct {
	unconfirmed []txn.Participant // sorted
	// failed are the participants whose markers are sent again at retryDue.
	failed       []txn.Participant
	retryDue     Time
	backoff      Time
	failingSince Time // the first failure, or 0
	stalled      bool // counted in Machine.stalled
}

// startMarkers sends the markers of a decision that is new or was read from the log.
func (m *Machine) startMarkers(e *entry) {
	if e.lacksMarkers() {
		e.last.delivery = &delivery{unconfirmed: slices.Clone(e.last.participants)}
		m.countEnding(e.last, 1)
		m.send(e.last, e.last.participants)
	}
}

func (m *Machine) countEnding(t *ended, n int) {
	m.ending += n
	if t.verdict == Committed {
		m.committing += n
	}
}

func (m *Machine) send(t *ended, to []txn.Participant) {
	marker := txn.Marker{
		ProducerID:       t.pair.ID,
		Number:           t.number,
		Commit:           t.verdict == Committed,
		CoordinatorEpoch: m.env.Term,
	}
	for _, p := range to {
		m.effects.Markers = append(m.effects.Markers, Delivery{Participant: p, Marker: marker})
	}
}

// MarkerDone takes the result of a Delivery of this Machine. After an error the marker is sent
// again.
func (m *Machine) MarkerDone(now Time, d Delivery, err error) {
	// The transaction may have got all its markers since this attempt began.
	e := m.byNumber[d.Marker.Number]
	if e == nil || !e.lacksMarkers() || e.last.number != d.Marker.Number {
		return
	}

	progress := e.last.delivery
	i, lacks := slices.BinarySearchFunc(progress.unconfirmed, d.Participant, compareParticipants)
	switch {
	case !lacks: // already confirmed
	case err != nil:
		m.noteFailure(now, progress, d.Participant)
		m.schedule(e)
	case len(progress.unconfirmed) > 1:
		// This progress is recorded only with the last marker, or before a retry.
		progress.unconfirmed = slices.Delete(progress.unconfirmed, i, i+1)
	default:
		m.complete(now, e)
	}
}

func (m *Machine) noteFailure(now Time, d *delivery, p txn.Participant) {
	// All markers that fail before the next retry share it, and raise the backoff only once.
	d.failed = append(d.failed, p)
	if d.retryDue == 0 {
		d.backoff = delay.NextBackoff(d.backoff, backoffMin, backoffMax)
		d.retryDue = now + d.backoff
	}

	if d.failingSince == 0 {
		d.failingSince = now
	}
	if !d.stalled && now-d.failingSince >= stalledAfter {
		d.stalled = true
		m.stalled++
	}
}

// retryMarkers sends the failed markers again. It also records which ones are still missing, so that
// Describe names only those and the next coordinator does not need the other participants.
func (m *Machine) retryMarkers(e *entry) {
	d := e.last.delivery
	m.send(e.last, d.failed)
	d.failed = nil
	d.retryDue = 0

	if len(d.unconfirmed) < len(e.last.participants) {
		m.recordMissing(e, slices.Clone(d.unconfirmed))
	}
}

// complete records that the last transaction has all its markers, and resumes what waits for that.
func (m *Machine) complete(now Time, e *entry) {
	if e.last.delivery.stalled {
		m.stalled--
	}
	m.countEnding(e.last, -1)
	e.last.delivery = nil

	// The record must not be delayed. The next coordinator would repeat the markers, and if one of
	// their partitions had failed too, it could not end a transaction that this one has allowed to
	// begin.
	m.recordMissing(e, nil)
	m.requeue(e)

	m.wake(now, e)
	m.reportPause()
}

func (m *Machine) recordMissing(e *entry, participants []txn.Participant) {
	e.last.participants = participants
	m.account(e)
	m.markDirty(e)
}
