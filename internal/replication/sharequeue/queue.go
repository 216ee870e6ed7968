package sharequeue

import (
	"time"

	"github.com/oncemq/oncemq/internal/base/loglimit"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/kafka/share"
	"github.com/oncemq/oncemq/internal/replication/sharestate"
)

// queue is one share group in one partition.
type queue struct {
	leader   *Leader
	name     string
	settings share.Settings // as of the latest step
	// defaults are those of the latest join. No session gets records without one.
	defaults settings.ShareDefaults
	// group includes the changes that are not proposed yet, and counts no unsent delivery. It is nil
	// while the coordinator has not given the group a position.
	group *sharestate.Group

	sessions map[uint64]*session
	locks    sharestate.Spans[lock]
	// firstExpiry is when to search for expired locks next, or zero if no lock has a deadline.
	firstExpiry time.Time

	pool pool
	// charged is the number of records for which the queue has taken room from the Budget.
	charged int64
	// cursors is nil unless group is ordered.
	cursors *cursors

	turns       turns
	invitations invitations
	frames      frames
	calls       calls
	letters     letters

	deletedLog loglimit.Limiter

	touched bool
	// timer is when the earliest pending timer fires, or zero.
	timer time.Time
}

// session is a share session that has fetched from the queue.
type session struct {
	holder Holder
	// call is the number of the first call to the coordinator that began after the session arrived.
	call uint64
	// fetch waits for a turn, or is nil.
	fetch *waitingFetch
	// locks counts the session's locks, also those of unsent records. With lastAttempt, it has at most
	// one.
	locks       int64
	lastAttempt bool
	ended       bool
}

func newQueue(l *Leader, name string, group *sharestate.Group) *queue {
	q := &queue{leader: l, name: name, group: group, sessions: map[uint64]*session{}, letters: letters{due: true}}
	q.loadCursors()
	return q
}

// unused reports whether the queue holds nothing that a new one would lack.
func (q *queue) unused() bool {
	return q.group == nil && len(q.sessions) == 0 && !q.calls.inFlight && !q.letters.inFlight && q.frames.idle()
}

// touch adds the queue to the current step, and catches up with the time and the log.
func (q *queue) touch(now time.Time) {
	if q.touched {
		return
	}
	q.touched = true
	q.leader.touched = append(q.leader.touched, q)

	q.loadSettings(now)
	q.expireLocks(now)
	q.endDelays(now)
	q.finishDeleted()
}

// loadSettings also fills the pool at the queue's first step, because no delivery limit is 0.
func (q *queue) loadSettings(now time.Time) {
	before := q.settings
	q.settings = q.leader.host.Settings(q.name, q.defaults)
	if q.settings.Backoff != before.Backoff || q.settings.DeliveryLimit != before.DeliveryLimit {
		q.fillPool(now)
	}
}

// post runs a task in a later step. It may be called on any goroutine.
func (q *queue) post(task func(now time.Time)) {
	q.leader.partition.Post(func(now time.Time) {
		q.touch(now)
		task(now)
	})
}

func (q *queue) endStep(now time.Time) {
	q.touched = false
	q.callCoordinator(now)
	q.writeDeadLetters(now)
	q.switchOrder(now)
	if q.leader.closed {
		return
	}
	q.charge(q.beyondLocks(q.settings))

	// A request often acknowledges some records and fetches the next. If it has got a turn, its
	// acknowledgments wait for that turn's end, and so share one frame with its deliveries.
	if q.turns.holder != nil && !now.Before(q.turns.ends) {
		q.endTurn()
	}
	q.offerTurn(now)
	if q.turns.holder == nil || q.turns.ended {
		q.turns.ended = false
		q.propose()
	}

	q.wakeAt(now, q.firstExpiry)
	q.wakeAt(now, q.pool.delays.nextEnd())
	if q.turns.holder != nil {
		q.wakeAt(now, q.turns.ends)
	}
}

// wakeAt has the queue take part in a step at a time, unless that is zero. A sleeping partition gets
// no ticks, so the queue has its own timer. Only the earliest time is remembered, so every step must
// ask again for the times that it still needs.
func (q *queue) wakeAt(now, at time.Time) {
	if at.IsZero() || !q.timer.IsZero() && !q.timer.After(at) {
		return
	}

	q.timer = at
	q.leader.partition.After(at.Sub(now), func() {
		q.post(func(time.Time) {
			if q.timer.Equal(at) {
				q.timer = time.Time{}
			}
		})
	})
}
