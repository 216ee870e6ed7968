package txnrules

import (
	"errors"
	"slices"

	"github.com/oncemq/oncemq/internal/kafka/txn"
)

// PauseMax is how long a pause lasts unless Resume ends it earlier.
const PauseMax Time = 2000

// ErrPauseLapsed means that commits may have been decided since Pause responded: the pause has
// timed out, another one has replaced it, or the coordinator has changed.
var ErrPauseLapsed = errors.New("the pause of transaction commits has lapsed")

// PauseToken identifies a pause. It is random and never 0. The coordinator chooses it, so that a
// delayed request cannot revive a pause that has lapsed.
type PauseToken uint64

// pause is the zero value unless commit decisions are paused. It is not stored.
type pause struct {
	token    PauseToken
	deadline Time
	request  *request // until the pause is reported
}

// Pause holds back commit decisions for at most PauseMax, and responds with a token once every
// committed transaction has all its markers. From then on no transaction is committed in only some
// of its partitions, so a backup can note where their logs end. Aborts go on.
//
// Pause ends an earlier pause. If the markers take too long, it responds with txn.ErrMarkersPending.
func (m *Machine) Pause(now Time, respond func(Reply)) {
	// The waiting commits run between two pauses, so that overlapping ones cannot starve them.
	m.endPause(now)

	m.pause = pause{
		token:    PauseToken(m.newNumber()),
		deadline: now + PauseMax,
		request:  &request{respond: respond},
	}
	m.reportPause()
}

// Resume ends a pause. It returns ErrPauseLapsed unless the pause has held until now. Like a read,
// the result is valid only after a ReadIndex round.
func (m *Machine) Resume(now Time, token PauseToken) error {
	if token == 0 || token != m.pause.token {
		return ErrPauseLapsed
	}
	m.endPause(now)
	return nil
}

func (m *Machine) reportPause() {
	if r := m.pause.request; r != nil && m.committing == 0 {
		m.pause.request = nil
		r.finish(Reply{Pair: txn.NoPair, Pause: m.pause.token})
	}
}

func (m *Machine) endPause(now Time) {
	if m.pause.token == 0 {
		return
	}

	if r := m.pause.request; r != nil {
		r.fail()
	}
	m.pause = pause{}

	// An ID with a waiting request always has a timer. Waking it reorders the heap, hence the copy.
	for _, e := range slices.Clone(m.timers) {
		m.wake(now, e)
	}
}
