package txnrules

import (
	"cmp"
	"container/list"
	"fmt"

	"github.com/oncemq/oncemq/internal/base/sharedlimit"
	"github.com/oncemq/oncemq/internal/kafka/txn"
	"github.com/oncemq/oncemq/internal/security"
)

// A full Machine evicts the IDs that have been finished for the longest, which means that they have
// neither a transaction nor missing markers. An application that uses each ID once, as Flink does,
// would otherwise block all new IDs until its own expire. An eviction can fence a producer, so a
// small holder needs none, and no principal's IDs in use are evicted for a larger one.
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
	// abandonedAfter is the idle time after which an ID is evicted first, whoever owns it.
	abandonedAfter Time = 24 * 60 * 60 * 1000
)

var errEvicted = fmt.Errorf("%w, or its transactional ID was evicted", txn.ErrFenced)

// evictionMark is the zero value unless IDs have been evicted.
type evictionMark struct {
	at    Timestamp // the last eviction
	since Time      // the same on the monotonic clock; not stored
}

func (k evictionMark) exists() bool { return k.at != 0 }

// makeRoom evicts IDs other than keep until the state has at most limit bytes, or claimant may exceed
// that. It returns txn.ErrFull if it cannot.
func (m *Machine) makeRoom(now Time, limit int64, claimant security.Principal, keep *entry) error {
	fits := func() bool {
		return m.stateBytes() <= limit || m.held.MayExceed(claimant, m.env.Settings().NewIDBytesMax())
	}
	if fits() {
		return nil
	}

	var reached sharedlimit.Event
	for !fits() {
		e := m.victim(now, claimant, keep)
		if e == nil {
			m.effects.Reached = append(m.effects.Reached, m.held.Rejection(sharedlimit.TransactionState, claimant))
			return txn.ErrFull
		}

		if !reached.GaveWay {
			reached = m.held.Eviction(sharedlimit.TransactionState, claimant, e.holder)
		}
		m.setMark(evictionMark{at: max(m.env.WallClock(), 1), since: now})
		m.forget(e)
		m.effects.Evictions++
	}
	m.effects.Reached = append(m.effects.Reached, reached)
	return nil
}

// victim returns the ID to evict for claimant, or nil. An abandoned ID goes first. Next is the oldest
// ID of the largest owner that can spare one, unless claimant has an older one itself. Owners that
// are smaller than claimant lose only abandoned IDs. All small owners count as equal, so that among
// them the age decides.
func (m *Machine) victim(now Time, claimant security.Principal, keep *entry) *entry {
	settings := m.env.Settings()
	size := func(owner security.Principal) int64 {
		return max(m.held.Held(owner), settings.NewIDBytesMax()/sharedlimit.SmallDivisor)
	}
	byAge := func(a, b *entry) int { return cmp.Or(cmp.Compare(a.idleSince, b.idleSince), cmp.Compare(a.id, b.id)) }
	bySize := func(a, b *entry) int { return cmp.Or(cmp.Compare(size(b.holder), size(a.holder)), byAge(a, b)) }

	var oldest, ofLargest, own *entry
	for owner, queue := range m.finished {
		first := queue.Front()
		if first.Value == keep {
			first = first.Next()
		}
		if first == nil {
			continue
		}
		e := first.Value.(*entry)
		if now < e.keptUntil() {
			continue
		}

		if oldest == nil || byAge(e, oldest) < 0 {
			oldest = e
		}
		if size(owner) >= size(claimant) && (ofLargest == nil || bySize(e, ofLargest) < 0) {
			ofLargest = e
		}
		if owner == claimant {
			own = e
		}
	}

	switch {
	case oldest != nil && now-oldest.idleSince >= abandonedAfter:
		return oldest
	case own != nil && own.idleSince < ofLargest.idleSince:
		return own
	}
	return ofLargest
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

// requeue makes e the last of its owner's IDs to be evicted, or takes it out of the queue if it is
// not finished.
func (m *Machine) requeue(e *entry) {
	m.dequeue(e)
	if !e.isFinished() {
		return
	}

	if m.finished[e.holder] == nil {
		m.finished[e.holder] = list.New()
	}
	e.queued = m.finished[e.holder].PushBack(e)
}

func (m *Machine) dequeue(e *entry) {
	if e.queued == nil {
		return
	}

	queue := m.finished[e.holder]
	queue.Remove(e.queued)
	e.queued = nil
	if queue.Len() == 0 {
		delete(m.finished, e.holder)
	}
}
