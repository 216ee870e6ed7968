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
		if e := m.entries[req.TransactionalID]; e != nil && e.isPrevious(req.Pair) {
			return m.repeatEnd(now, r, e, req, fresh)
		}
		e, err := m.current(req.TransactionalID, req.Pair)
		if err == nil {
			err = e.hearOn(req.Connection)
		}

		switch {
		case err != nil:
			return reject(err)
		// A new client also aborts when it cannot know whether its join began a transaction. The
		// raised epoch then fences a join that is still in flight.
		case e.ongoing == nil && (req.Commit || !req.RaiseEpoch):
			return m.repeatEnd(now, r, e, req, fresh)
		case req.RaiseEpoch && e.pair.Epoch == epochMax && fresh == NoProducerID:
			return reject(NeedProducerID{e.owner})
		case e.lacksMarkers() || req.Commit && m.pause.token != 0:
			return wait()
		}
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
	case !req.RaiseEpoch:
		return Reply{Pair: req.Pair}, true
	case e.pair.Epoch > epochMax && fresh == NoProducerID:
		return reject(NeedProducerID{e.owner})
	case e.pair.Epoch > epochMax:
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
	e.last, e.initialized = &ended{pair: e.pair, verdict: verdict}, false
	if e.ongoing == nil {
		e.last.started = m.env.WallClock()
		return
	}
	m.open.Remove(e.ongoing.element)
	e.last.transaction, e.ongoing = e.ongoing.transaction, nil
	m.effects.Decisions = append(m.effects.Decisions, Decision{e.id, e.pair, e.last.number, verdict, e.timeout, false})
	m.startMarkers(e)
}
