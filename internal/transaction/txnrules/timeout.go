package txnrules

// A transaction's timeout continues across restarts and changes of the coordinator. It must not
// fire early because of a wrong clock, since that loses the records of a Flink checkpoint. So a new
// coordinator takes the higher of two lower bounds on a transaction's age:
//
//   - The age in its record, which the coordinators have measured on their monotonic clocks. It
//     does not include the time since the last record.
//   - The time since its start by the wall clocks of a majority, which CountDowntime supplies.
//
// Suppose that the timeout is 20 s, and that the coordinator restarts after 13 s. It has recorded the
// age every 2 s, so 8 s remain even if all wall clocks have gone back. If the cluster was down for a
// minute and the clocks agree on that, the transaction ends at once.

const (
	// An ongoing transaction's age is recorded ageRecords times within its timeout, but at most once
	// in ageIntervalMin. Short transactions thus cost no additional record.
	ageRecords          = 10
	ageIntervalMin Time = 1000
)

// begin starts the clock of a transaction that is new or was read from the log.
func (m *Machine) begin(now Time, e *entry, age Timestamp) {
	t := e.ongoing
	t.deadline = e.deadlineAt(now, age)
	t.ageDue = now + e.ageInterval()
	t.element = m.open.PushBack(t)
	m.byNumber[t.number] = e
}

// CountDowntime shortens the timeouts of the transactions that were read from the log. reached is a
// time that has certainly passed on the clocks that stamped their starts.
func (m *Machine) CountDowntime(now Time, reached Timestamp) {
	for element := m.open.Front(); element != nil; element = element.Next() {
		t := element.Value.(*ongoing)
		if !t.inherited {
			continue
		}

		e := m.byNumber[t.number]
		t.deadline = min(t.deadline, e.deadlineAt(now, reached-t.started))
		m.schedule(e)
	}
}

// recordAge writes the record of an ongoing transaction again, with its current age. It leaves the
// last space of a disk to the decisions.
func (m *Machine) recordAge(now Time, e *entry) {
	e.ongoing.ageDue = now + e.ageInterval()
	if !m.env.Settings().DiskFull {
		m.change(now, e)
	}
}

// deadlineAt returns the deadline of a transaction that has the given age now.
func (e *entry) deadlineAt(now Time, age Timestamp) Time {
	timeout := Time(e.timeout.Milliseconds())
	return now + timeout - min(max(Time(age), 0), timeout)
}

// age returns how much of its timeout the ongoing transaction has used.
func (e *entry) age(now Time) Timestamp {
	return Timestamp(e.timeout.Milliseconds()) - Timestamp(e.ongoing.deadline-now)
}

func (e *entry) ageInterval() Time {
	return max(Time(e.timeout.Milliseconds())/ageRecords, ageIntervalMin)
}

// canTimeOut reports whether a transaction is ongoing and may be decided. Like any decision, a
// timeout waits for the last transaction's markers.
func (e *entry) canTimeOut() bool { return e.ongoing != nil && !e.lacksMarkers() }
