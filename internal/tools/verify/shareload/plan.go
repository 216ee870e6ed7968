package shareload

import (
	"math/rand/v2"

	"github.com/oncemq/oncemq/internal/kafka/share"
	"github.com/oncemq/oncemq/internal/tools/verify/sharehistory"
)

// action is what a member does with the records of one fetch.
type action uint8

const (
	acceptAll  action = iota
	releaseAll        // so that the records are delivered again
	rejectAll
	mix        // accept most, and release or reject the others
	repeat     // accept, and send the same acknowledgments again
	hangUp     // mix, disconnect without waiting for the response, and repeat in the next session
	disconnect // without acknowledging
	stall      // until the locks have expired, and then accept
)

const (
	// One record in poisonOdds is released every time, until it is out of attempts.
	poisonOdds = 200
	// Only the first stallingMembers stall at random, so that the others keep up with the producer.
	stallingMembers = 2
)

// missingAction returns an action that has not taken effect yet. Members take those first, so that
// even the shortest run has every case.
func (l *load) missingAction() (_ action, found bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch c := &l.counts; {
	case c.Released == 0:
		return releaseAll, true
	case c.Disconnects == 0:
		return disconnect, true
	case !c.rejectConfirmed:
		return rejectAll, true
	case c.Repeated == 0:
		return repeat, true
	case !c.acceptConfirmed:
		return acceptAll, true
	}
	return 0, false
}

func randomAction(rng *rand.Rand, mayStall bool) action {
	switch roll := rng.IntN(100); {
	case roll < 2 && mayStall:
		return stall
	case roll < 4:
		return disconnect
	case roll < 6:
		return hangUp
	case roll < 12:
		return repeat
	case roll < 14:
		return releaseAll
	case roll < 60:
		return mix
	default:
		return acceptAll
	}
}

// acknowledgments returns what a member says about its records.
func (a action) acknowledgments(rng *rand.Rand, records []acquired) []ack {
	acks := make([]ack, len(records))
	for i, r := range records {
		acks[i] = ack{Place: r.Place, kind: a.ackType(rng, r.value), count: r.count}
	}
	return acks
}

func (a action) ackType(rng *rand.Rand, v sharehistory.Value) share.AckType {
	switch roll := rng.IntN(100); {
	case a == releaseAll, v%poisonOdds == 0:
		return share.Release
	case a == rejectAll:
		return share.Reject
	case a == acceptAll, a == repeat, a == stall, roll >= 15:
		return share.Accept
	case roll >= 5:
		return share.Release
	default:
		return share.Reject
	}
}
