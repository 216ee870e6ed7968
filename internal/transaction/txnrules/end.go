package txnrules

import (
	"fmt"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/txn"
)

var (
	errNothingOngoing = fmt.Errorf("%w: no transaction is ongoing", txn.ErrInvalidState)
	errOtherOutcome   = fmt.Errorf("%w: the transaction has already ended with the other outcome", txn.ErrInvalidState)
)

// End handles EndTxn. It responds with the decision, without waiting for its markers. fresh is
// NoProducerID, or after a NeedProducerID an unused producer ID of the owner that it names.
func (m *Machine) End(now Time, req txn.End, fresh batch.ProducerID, respond func(Reply)) {
	m.start(now, req.TransactionalID, respond, func(now Time, r *request) (Reply, bool) {
		// The epoch was raised without the client learning of it, as after a lost response or a
		// timeout. It must get the outcome, so this comes before the check that would fence it.
		if e := m.entries[req.TransactionalID]; e != nil && e.isPrevious(req.Pair) {
			return m.repeatEnd(now, r, e, req, fresh)
		}

		e, err := m.current(req.TransactionalID, req.Pair)
		if err != nil {
			return reject(err)
		}
		if err := m.hearOn(e, req.Connection, req.Located); err != nil {
			return reject(err)
		}

		switch {
		// With nothing ongoing, the request can only be a retry, unless it is a new client's abort.
		// That client also aborts when it cannot know whether its join began a transaction. The
		// raised epoch then fences a join that is still in flight.
		case e.ongoing == nil && (req.Commit || !req.RaiseEpoch):
			return m.repeatEnd(now, r, e, req, fresh)

		// The caller repeats the request with a producer ID, so nothing may have been decided yet.
		case req.RaiseEpoch && e.pair.Epoch == epochMax && fresh == NoProducerID:
			return reject(NeedProducerID{Owner: e.owner})

		// The decision replaces the last one, which is needed until all its markers are written.
		// A commit also waits while a backup has paused commits.
		case e.lacksMarkers() || req.Commit && m.pause.token != 0:
			return wait()
		}

		// The decision records the pair of its transaction, so the epoch is raised after it.
		if req.Commit {
			m.decide(e, Committed)
		} else {
			m.decide(e, Aborted)
		}
		if req.RaiseEpoch {
			e.previous = e.pair
			if e.pair.Epoch == epochMax {
				m.renew(e, fresh, e.owner)
			} else {
				e.pair.Epoch++
			}
		}

		m.change(now, e)
		r.wrote = true
		return Reply{Pair: e.pair}, true
	})
}

// repeatEnd handles an EndTxn that can only be about the last transaction.
func (m *Machine) repeatEnd(now Time, r *request, e *entry, req txn.End, fresh batch.ProducerID) (Reply, bool) {
	switch {
	case e.last == nil || e.last.pair != req.Pair:
		return reject(errNothingOngoing)
	case req.Commit && e.last.verdict == TimedOut:
		return reject(txn.ErrFenced)
	case req.Commit != (e.last.verdict == Committed):
		return reject(errOtherOutcome)
	}

	// The transaction has ended as requested. Only a new client takes its next pair from the reply.
	if !req.RaiseEpoch {
		return Reply{Pair: req.Pair}, true
	}

	// A timeout may have used the last epoch, which no client may receive.
	if e.pair.Epoch > epochMax {
		if fresh == NoProducerID {
			return reject(NeedProducerID{Owner: e.owner})
		}
		m.renew(e, fresh, e.owner)
		m.change(now, e)
		r.wrote = true
	}
	return Reply{Pair: e.pair}, true
}

// timeOut aborts the ongoing transaction and fences its producer, which would otherwise go on and
// commit the rest of its records as a new transaction.
func (m *Machine) timeOut(now Time, e *entry) {
	m.decide(e, TimedOut)
	e.previous = e.pair
	e.pair.Epoch++
	m.change(now, e)
}

// decide makes the ongoing transaction, or else an empty one, the last transaction. The one that it
// replaces must have all its markers.
func (m *Machine) decide(e *entry, verdict Verdict) {
	if e.last != nil {
		delete(m.byNumber, e.last.number)
	}
	e.last = &ended{pair: e.pair, verdict: verdict}
	e.initialized = false

	// An empty transaction has no markers and is not counted. It is kept for a retry of its abort.
	if e.ongoing == nil {
		e.last.started = m.env.WallClock()
		return
	}

	m.open.Remove(e.ongoing.element)
	e.last.transaction = e.ongoing.transaction
	e.ongoing = nil

	m.effects.Decisions = append(m.effects.Decisions, Decision{
		TransactionalID: e.id,
		Pair:            e.pair,
		Verdict:         verdict,
		Timeout:         e.timeout,
	})
	m.startMarkers(e)
}
