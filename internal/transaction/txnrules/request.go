package txnrules

import (
	"errors"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/txn"
	"github.com/oncemq/oncemq/internal/security"
)

const (
	// WaitMax is how long a request waits for markers or a pause before it gets
	// txn.ErrMarkersPending.
	WaitMax Time = 2000
	// waitingMax limits the waiting requests of a Machine. Further ones get txn.ErrMarkersPending
	// at once.
	waitingMax = 1 << 16
)

// Reply is the result of a request. A request's respond callback is called exactly once, during
// that call or a later call of any method, and must not call the Machine.
type Reply struct {
	Pair  txn.Pair   // of Init and End; txn.NoPair after an error
	Ref   txn.Ref    // of Add and Join
	Pause PauseToken // of Pause
	Err   error
	// Confirm means that the reply must wait for a ReadIndex round, because it is a rejection or
	// has no record of its own. A newer coordinator could have made it stale.
	Confirm bool
}

// NoProducerID is passed to Init and End in place of a fresh producer ID until they ask for one.
const NoProducerID batch.ProducerID = -1

// NeedProducerID is the error of a request that had no effect because it needs a fresh producer ID.
// Issuing one may block, so the caller does that and repeats the request.
type NeedProducerID struct {
	Owner security.Principal // for whom to issue it
}

func (NeedProducerID) Error() string { return "the request needs a fresh producer ID" }

// request is a request for one transactional ID.
type request struct {
	// try runs the request, and returns false if it has to wait. It is then called again whenever
	// the cause may have passed. It checks everything anew, since other requests run in between.
	try      func(now Time, r *request) (reply Reply, done bool)
	respond  func(Reply)
	deadline Time
	wrote    bool
}

func reject(err error) (Reply, bool) { return Reply{Pair: txn.NoPair, Err: err}, true }

func wait() (Reply, bool) { return Reply{}, false }

func (r *request) finish(reply Reply) {
	// No client sees a NeedProducerID, so it needs no confirmation.
	_, repeated := errors.AsType[NeedProducerID](reply.Err)
	reply.Confirm = !repeated && (reply.Err != nil || !r.wrote)
	r.respond(reply)
}

// fail finishes a request that cannot wait any longer.
func (r *request) fail() { r.finish(Reply{Pair: txn.NoPair, Err: txn.ErrMarkersPending}) }

// start runs a new request. A request for an unknown ID never waits.
func (m *Machine) start(now Time, id string, respond func(Reply), try func(Time, *request) (Reply, bool)) {
	r := &request{try: try, respond: respond, deadline: now + WaitMax}
	reply, done := try(now, r)

	// The entry is looked up only now, because an Init may just have created it.
	e := m.entries[id]
	switch {
	case done:
		r.finish(reply)
	case m.waiting >= waitingMax:
		r.fail()
	default:
		m.waiting++
		e.waiting = append(e.waiting, r)
	}

	if e != nil {
		m.schedule(e)
	}
}

// wake tries the waiting requests of e again, in the order of their arrival.
func (m *Machine) wake(now Time, e *entry) {
	waiting := e.waiting
	e.waiting = nil

	for _, r := range waiting {
		if reply, done := r.try(now, r); done {
			m.waiting--
			r.finish(reply)
		} else {
			e.waiting = append(e.waiting, r)
		}
	}

	m.schedule(e)
}

// current returns the entry of a transactional ID if pair is its current one.
func (m *Machine) current(id string, pair txn.Pair) (*entry, error) {
	e := m.entries[id]
	switch {
	case e == nil || pair.ID != e.pair.ID:
		return nil, txn.ErrProducerID
	case !e.isCurrent(pair):
		return nil, txn.ErrFenced
	}
	return e, nil
}

// isCurrent excludes the epoch that only a timeout uses, since no client has received it.
func (e *entry) isCurrent(pair txn.Pair) bool { return pair == e.pair && pair.Epoch <= epochMax }

func (e *entry) isPrevious(pair txn.Pair) bool { return pair == e.previous && pair != txn.NoPair }
