package txnrules

import (
	"slices"

	"github.com/oncemq/oncemq/internal/kafka/txn"
)

// Outcome returns what is known about a transaction. The decision is reported for as long as it is
// the last of its ID, even if it has all its markers.
func (m *Machine) Outcome(number txn.Number) txn.Outcome {
	switch e := m.byNumber[number]; {
	case e == nil:
		return txn.Unknown
	case e.ongoing != nil && e.ongoing.number == number:
		return txn.Ongoing
	case e.last.verdict == Committed:
		return txn.Committed
	}
	return txn.Aborted
}

// Describe returns the state of a transactional ID, or txn.ErrNotFound. The caller owns the result.
func (m *Machine) Describe(id string) (txn.Description, error) {
	e := m.entries[id]
	if e == nil {
		return txn.Description{}, txn.ErrNotFound
	}

	d, participants := e.describe()
	d.Participants = slices.Clone(participants)
	return d, nil
}

// List describes all transactional IDs, without their participants. The order is arbitrary, because
// sorting would hold up the requests.
func (m *Machine) List() []txn.Description {
	all := make([]txn.Description, 0, len(m.entries))
	for _, e := range m.entries {
		d, _ := e.describe()
		all = append(all, d)
	}
	return all
}

func (e *entry) describe() (txn.Description, []txn.Participant) {
	state, t := e.state()
	d := txn.Description{
		TransactionalID: e.id,
		Pair:            e.pair,
		State:           state,
		Timeout:         e.timeout,
		Started:         int64(t.started),
	}
	return d, t.participants
}

// state returns Kafka's name for the state of e, and the transaction that it refers to. Missing
// markers come first, because everything else waits for them.
func (e *entry) state() (txn.State, transaction) {
	switch {
	case e.lacksMarkers() && e.last.verdict == Committed:
		return txn.StatePrepareCommit, e.last.transaction
	case e.lacksMarkers():
		return txn.StatePrepareAbort, e.last.transaction
	case e.ongoing != nil:
		return txn.StateOngoing, e.ongoing.transaction
	case e.last == nil || e.initialized:
		return txn.StateEmpty, transaction{started: -1}
	case e.last.verdict == Committed:
		return txn.StateCompleteCommit, e.last.transaction
	}
	return txn.StateCompleteAbort, e.last.transaction
}

// Stats are the gauges of a Machine. Effects.Decisions has what is to be counted.
type Stats struct {
	IDs     int
	Ongoing int
	Ending  int   // decided transactions that lack markers
	Stalled int   // those of them whose markers have failed for 10 s
	Bytes   int64 // approximate memory, which Settings.BytesMax limits
	// OldestStarted is when the oldest ongoing transaction began, if there is one.
	OldestStarted Timestamp
}

// Stats takes constant time.
func (m *Machine) Stats() Stats {
	s := Stats{
		IDs:     len(m.entries),
		Ongoing: m.open.Len(),
		Ending:  m.ending,
		Stalled: m.stalled,
		Bytes:   m.stateBytes(),
	}
	if oldest := m.open.Front(); oldest != nil {
		s.OldestStarted = oldest.Value.(*ongoing).started
	}
	return s
}
