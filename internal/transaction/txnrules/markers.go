package txnrules

import (
	"slices"

	"github.com/oncemq/oncemq/internal/kafka/txn"
)

const (
	// The limits of the exponential backoff before failed markers are sent again. The maximum is
	// low because consumers wait for the marker, and a failover takes only a fraction of a second.
	backoffMin, backoffMax Time = 10, 500
	// completionDelay is how long the completion of the markers waits for another change of the ID,
	// whose record it can share. Without the completion, the next coordinator repeats the markers.
	completionDelay Time = 1000
)

// Delivery is one attempt to write a marker.
type Delivery struct {
	Participant txn.Participant
	Marker      txn.Marker
}

// startMarkers sends the markers of a decision that is new or was read from the log.
func (m *Machine) startMarkers(e *entry) {
	if e.lacksMarkers() {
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
	marker := txn.Marker{ProducerID: t.pair.ID, Number: t.number, Commit: t.verdict == Committed, CoordinatorEpoch: m.env.Term}
	for _, p := range to {
		m.effects.Markers = append(m.effects.Markers, Delivery{p, marker})
	}
}

// MarkerDone takes the result of a Delivery of this Machine. After an error the marker is sent
// again.
func (m *Machine) MarkerDone(now Time, d Delivery, err error) {
	e := m.byNumber[d.Marker.Number]
	if e == nil || e.last == nil || e.last.number != d.Marker.Number {
		return
	}
	t := e.last
	i, lacks := slices.BinarySearchFunc(t.participants, d.Participant, compareParticipants)
	switch {
	case !lacks:
	case err != nil:
		t.failed = append(t.failed, d.Participant)
		if t.retryDue == 0 {
			t.backoff = min(max(2*t.backoff, backoffMin), backoffMax)
			t.retryDue = now + t.backoff
			m.schedule(e)
		}
	case len(t.participants) > 1:
		t.participants = slices.Delete(t.participants, i, i+1)
	default:
		t.participants, t.failed, t.retryDue = nil, nil, 0
		m.countEnding(t, -1)
		m.account(e)
		e.completionDue = now + completionDelay
		m.wake(now, e)
		m.reportPause()
	}
}
