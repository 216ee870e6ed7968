package sharefetch

import (
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/consumergroup/sharemembers"
	"github.com/oncemq/oncemq/internal/server/request"
)

// holder is a session as its partitions see it. It implements sharequeue.Holder.
//
// A client such as franz-go fetches ahead, and keeps the response until its application polls. If the
// application is still busy with records whose locks have expired, the member looks idle. Two rules
// keep its last attempts safe:
//
//   - After an expiry it counts as busy for one more lock duration, in which it can finish those
//     records and any copies of them in its buffer.
//   - Such a client sends its next fetch once the response is polled. The time until then does not
//     count against a last attempt, and an earlier expiry is excused.
type holder struct {
	*sharemembers.Member
	muting *request.Muting
	// evicted means that the session has ended for another principal's sake.
	evicted atomic.Bool

	// unpolled is set from a last attempt until that next fetch. buffered is the total time.Duration
	// of those waits.
	unpolled atomic.Bool
	buffered atomic.Int64
	// expiredUnpolled means that the last attempt has expired during such a wait.
	expiredUnpolled atomic.Bool

	// fetchesAhead means that the client has asked for records without acknowledging any of its own,
	// since its latest last attempt.
	fetchesAhead atomic.Bool
	// sent is the time of that last attempt, and belongs to the request in flight.
	sent time.Time
}

func (h *holder) NoteExpiry(lockDuration time.Duration) {
	h.expiredUnpolled.Store(h.unpolled.Load())
	if h.fetchesAhead.Load() {
		h.StayBusy(lockDuration)
	}
}

func (h *holder) Paused() time.Duration { return h.muting.Total() + time.Duration(h.buffered.Load()) }

func (h *holder) Excused() bool { return h.evicted.Load() || h.unpolled.Load() }

// noteFetch is called before a fetch passes on its acknowledgments.
func (h *holder) noteFetch(now time.Time, acknowledges bool, lockDuration time.Duration) {
	if h.unpolled.Load() {
		if h.expiredUnpolled.Swap(false) { // the application has only now begun with it
			h.StayBusy(lockDuration)
		}
		h.buffered.Add(int64(max(now.Sub(h.sent), 0)))
		h.unpolled.Store(false)
	}
	if !acknowledges && h.Locks() > 0 {
		h.fetchesAhead.Store(true)
	}
}

// noteLastAttempt is called when a response has a last attempt.
func (h *holder) noteLastAttempt(now time.Time) {
	h.unpolled.Store(h.fetchesAhead.Swap(false))
	h.sent = now
}

// noteEnd is called before the session's locks end. A record can crash its worker before the next
// fetch is sent, so this is never excused for the lack of one.
func (h *holder) noteEnd() { h.unpolled.Store(false) }
