package txnrules

import (
	"fmt"
	"math"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/txn"
	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
)

// epochMax is the highest epoch that a client receives. The one above it is left for a timeout,
// which must fence the producer without waiting for a fresh producer ID.
const epochMax batch.Epoch = math.MaxInt16 - 1

// Init handles InitProducerId from a principal. fresh is NoProducerID, or after a NeedProducerID an
// unused producer ID that the principal owns.
func (m *Machine) Init(
	now Time, req txn.Init, principal security.Principal, fresh batch.ProducerID, respond func(Reply),
) {
	issued := txn.NoPair
	m.start(now, req.TransactionalID, respond, func(now Time, r *request) (Reply, bool) {
		// This function runs again after each wait, but must raise the epoch only once.
		if issued == txn.NoPair {
			reply, done := m.issue(now, r, req, principal, fresh)
			if !done || reply.Err != nil {
				return reply, done
			}
			issued = reply.Pair
		}

		// The producer starts only once the last transaction, which issue may just have aborted,
		// has ended in all its participants.
		if m.entries[req.TransactionalID].lacksMarkers() {
			return wait()
		}

		// A later Init may have fenced the pair during the wait. Its pair must not be returned here.
		return Reply{Pair: issued}, true
	})
}

// issue decides which pair an Init gets.
func (m *Machine) issue(
	now Time, r *request, req txn.Init, principal security.Principal, fresh batch.ProducerID,
) (Reply, bool) {
	settings := m.env.Settings()
	e := m.entries[req.TransactionalID]
	if err := m.checkInit(settings, e, req); err != nil {
		return reject(err)
	}

	// A producer ID belongs to one principal, so another one needs a fresh ID.
	//
	// After a recovery the epoch may have gone back, so raising it would not fence every producer.
	// `cluster recover` and `accept-loss` both make the term of a log jump when it loses records.
	mayKeepID := e != nil && e.owner == principal && m.env.Term-e.issuedIn < raftlog.ForcedTermJump

	// The client has not learned its current pair, because of a lost response or a timeout.
	if mayKeepID && e.isPrevious(req.Pair) && e.pair.Epoch <= epochMax {
		return Reply{Pair: e.pair}, true
	}

	// The caller repeats the request with a producer ID, so nothing may have changed yet.
	renew := !mayKeepID || e.pair.Epoch >= epochMax
	if renew && fresh == NoProducerID {
		return reject(NeedProducerID{Owner: principal})
	}

	switch {
	case e == nil:
		if err := m.makeRoom(now, settings.NewIDBytesMax(), principal, nil); err != nil {
			return reject(err)
		}
		e = &entry{id: req.TransactionalID, stored: stored{pair: txn.NoPair}}
		m.entries[e.id] = e

	// A delayed request must not abort what the producer has begun on a newer connection.
	case e.ongoing != nil && m.checkConnection(e, req.Connection, req.Located) != nil:
		return reject(txn.ErrAbandonedConnection)

	// The abort replaces the last decision, which is needed until all its markers are written.
	case e.ongoing != nil && e.lacksMarkers():
		return wait()

	case e.ongoing != nil:
		m.decide(e, Aborted)
		m.effects.Decisions[len(m.effects.Decisions)-1].Fenced = true
	}

	e.previous = req.Pair
	e.timeout = req.Timeout.Truncate(time.Millisecond)
	e.initialized = true
	if renew {
		m.renew(e, fresh, principal)
	} else {
		e.pair.Epoch++
	}

	// No delayed request has the new pair, so any connection may use it. aiokafka does so on an older
	// one than it has sent this request on.
	e.connectionMin = 0
	e.distrustedMax = 0

	m.change(now, e)
	r.wrote = true
	return Reply{Pair: e.pair}, true
}

// checkInit returns the rejection of an Init. e is nil for an unknown ID.
func (m *Machine) checkInit(settings Settings, e *entry, req txn.Init) error {
	if req.TransactionalID == "" || len(req.TransactionalID) > txn.IDBytesMax {
		return txn.ErrInvalidID
	}

	// While transactions are disabled, a new producer is accepted only if it ends a transaction:
	// that is how an operator aborts one.
	newProducer := req.Pair == txn.NoPair
	if !settings.Enabled && (e == nil || newProducer && e.isFinished()) {
		return txn.ErrDisabled
	}

	if req.Timeout < time.Millisecond || req.Timeout > settings.TimeoutMax {
		return fmt.Errorf("%w: %d ms is not between 1 and transaction.max.timeout.ms (%d)",
			txn.ErrTimeout, req.Timeout.Milliseconds(), settings.TimeoutMax.Milliseconds())
	}
	if e == nil && settings.DiskFull {
		return ErrDiskFull
	}

	// A new producer fences all others. One that has a pair goes on only if it is not fenced itself,
	// which nobody can tell once its ID may have been evicted.
	switch {
	case newProducer:
		return nil
	case e == nil && m.mark.exists():
		return errEvicted
	case e != nil && !e.isCurrent(req.Pair) && !e.isPrevious(req.Pair):
		return txn.ErrFenced
	}
	return nil
}

// renew gives e a fresh producer ID. The epoch continues unless it is exhausted, because Flink
// takes epoch 0 to mean that the transactional ID was never used.
func (m *Machine) renew(e *entry, fresh batch.ProducerID, owner security.Principal) {
	next := txn.Pair{ID: fresh}
	if e.pair.Epoch < epochMax {
		next.Epoch = e.pair.Epoch + 1
	}

	e.pair = next
	e.owner = owner
	e.issuedIn = m.env.Term
}
