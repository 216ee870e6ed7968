package txnrules

import (
	"fmt"

	"github.com/oncemq/oncemq/internal/kafka/txn"
)

// A full Machine evicts the IDs that have been finished for the longest, which means that they have
// neither a transaction nor missing markers. An application that uses each ID once, as Flink does,
// would otherwise block all new IDs until its own expire.
//
// A producer whose ID has expired goes on by sending its old pair to Init. That is not safe after an
// eviction, which can come much sooner. The producer may be a zombie, and would fence its successor.
// Or it may have missed the response to its commit, and would take the success of Init for an abort
// and write its records again. So an eviction leaves an eviction mark in the log, and while that
// exists, only a new producer can create an ID. The mark lasts until the evicted IDs would have
// expired.

const (
	// The least times for which a finished ID is kept. They let a producer retry its EndTxn, or begin
	// its first transaction. An overload thus delays new producers instead of fencing running ones.
	keepAfterEnd  Time = 60_000
	keepAfterInit Time = 5000
)

var errEvicted = fmt.Errorf("%w, or its transactional ID was evicted", txn.ErrFenced)

// evictionMark is the zero value unless IDs have been evicted.
type evictionMark struct {
	at    Timestamp // the last eviction
	since Time      // the same on the monotonic clock; not stored
}

func (k evictionMark) exists() bool { return k.at != 0 }

// makeRoom evicts IDs other than keep until the state has at most limit bytes. It returns
// txn.ErrFull if it cannot.
func (m *Machine) makeRoom(now Time, limit int64, keep *entry) error {
	next := m.finished.Front()
	for m.stateBytes() > limit {
		if next == nil || !m.env.Settings().Evict {
			return txn.ErrFull
		}

		e := next.Value.(*entry)
		next = next.Next()
		if e == keep {
			continue
		}
		if now < e.keptUntil() {
			return txn.ErrFull
		}

		m.setMark(evictionMark{at: max(m.env.WallClock(), 1), since: now})
		m.forget(e)
		m.effects.Evictions++
	}
	return nil
}

func (e *entry) keptUntil() Time {
	if e.initialized {
		return e.idleSince + keepAfterInit
	}
	return e.idleSince + keepAfterEnd
}

func (m *Machine) setMark(mark evictionMark) {
	m.mark = mark
	m.markChanged = true
}

// requeue makes e the last to be evicted, or takes it out of the queue if it is not finished.
func (m *Machine) requeue(e *entry) {
	if e.queued != nil {
		m.finished.Remove(e.queued)
		e.queued = nil
	}
	if e.isFinished() {
		e.queued = m.finished.PushBack(e)
	}
}
