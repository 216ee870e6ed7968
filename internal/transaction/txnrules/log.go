package txnrules

import (
	"bytes"
	"cmp"
	"slices"
)

// TakeRecords returns one record for each ID that has changed since the last call. The joins of a
// transaction with many partitions thus share a record.
func (m *Machine) TakeRecords() []Record {
	// The eviction mark comes first, so that no prefix of the log has an eviction without it.
	var records []Record
	if m.markChanged {
		m.markChanged = false
		records = append(records, m.mark.record())
	}

	for _, e := range m.dirty {
		e.dirty = false
		if m.entries[e.id] == e {
			records = append(records, e.record())
		} else {
			// The ID has expired or was evicted.
			records = append(records, Record{Key: idKey(e.id)})
		}
	}
	m.dirty = nil
	return records
}

// LiveRecords passes the records that represent the current state to record, in the order of their
// IDs, until it returns false. A rewrite starts with from == "" and continues with the returned
// next, which is "" when it is done.
//
// This lets the caller rewrite the log in chunks while the state changes. Call TakeRecords first
// and append each chunk after its records. An ID that is created during the rewrite is left out,
// because its own record follows the start of the rewrite.
func (m *Machine) LiveRecords(from string, record func(Record) bool) (next string) {
	if from == "" {
		m.rewriting = m.IDs()
		if m.mark.exists() {
			record(m.mark.record()) // shares a chunk with the first ID
		}
	}

	first, _ := slices.BinarySearch(m.rewriting, from)
	more := true
	for _, id := range m.rewriting[first:] {
		if !more {
			return id
		}
		if e := m.entries[id]; e != nil {
			more = record(e.record())
		}
	}

	m.rewriting = nil
	return ""
}

// Replay applies a record of the log, and keeps none of its memory. It returns an error and changes
// nothing if the record is corrupt or of another type; replay can continue with the next record.
func (m *Machine) Replay(r Record) error {
	if bytes.Equal(r.Key, markKey()) {
		return m.mark.decode(r.Value)
	}

	id, state, err := decode(r)
	if err != nil {
		return err
	}

	// A record has the whole state of its ID, so it replaces all earlier ones.
	m.remove(id)
	if state != nil {
		e := &entry{id: id, stored: *state}
		m.entries[id] = e
		m.account(e)
	}
	return nil
}

// FinishReplay ends the replay. It sends the markers whose completion was not recorded, and
// continues each timeout from the recorded age.
func (m *Machine) FinishReplay(now Time) {
	// Records have wall clock times, which are converted here. One in the future counts as now.
	wall := m.env.WallClock()
	m.mark.since = now - Time(max(wall-m.mark.at, 0))

	var open, others []*entry
	for _, id := range m.IDs() {
		e := m.entries[id]
		e.idleSince = now - Time(max(wall-e.changed, 0))
		m.distrustOpenConnections(e)

		if e.last != nil && e.last.number != 0 {
			m.byNumber[e.last.number] = e
			m.startMarkers(e)
		}

		if e.ongoing != nil {
			open = append(open, e)
		} else {
			others = append(others, e)
		}
	}

	// A rewritten log is in the order of the IDs, so the order of eviction comes from the times.
	slices.SortStableFunc(others, func(a, b *entry) int { return cmp.Compare(a.changed, b.changed) })
	for _, e := range others {
		m.requeue(e)
	}

	slices.SortStableFunc(open, func(a, b *entry) int { return cmp.Compare(a.ongoing.started, b.ongoing.started) })
	for _, e := range open {
		e.ongoing.inherited = true
		m.begin(now, e, e.changed-e.ongoing.started)
		m.schedule(e)
	}
}
