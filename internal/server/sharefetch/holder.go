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
// application is still busy with records whose locks have expired, the member looks idle, and its last
// attempt could expire unseen. Such a client sends its next fetch once the response is polled. So the
// time until that fetch does not count against the last attempt, and an earlier expiry is excused.
type holder struct {
	*sharemembers.Member
	muting *request.Muting
	// evicted means that the session has ended for another principal's sake.
	evicted atomic.Bool

	// unpolled is set from a last attempt until that next fetch. buffered is the total time.Duration
	// of those waits.
	unpolled atomic.Bool
	buffered atomic.Int64

	// These fields belong to the request in flight. fetchesAhead means that the client has asked for
	// records without acknowledging any of its own since its latest last attempt, which came at sent.
	fetchesAhead bool
	sent         time.Time
}

func (h *holder) Paused() time.Duration { return h.muting.Total() + time.Duration(h.buffered.Load()) }

func (h *holder) Excused() bool { return h.evicted.Load() || h.unpolled.Load() }

// noteFetch is called before a fetch passes on its acknowledgments.
func (h *holder) noteFetch(now time.Time, acknowledges bool) {
	if h.unpolled.Load() {
		h.buffered.Add(int64(max(now.Sub(h.sent), 0)))
		h.unpolled.Store(false)
	}
	h.fetchesAhead = h.fetchesAhead || !acknowledges && h.Locks() > 0
}

// noteLastAttempt is called when a response has a last attempt.
func (h *holder) noteLastAttempt(now time.Time) {
	h.unpolled.Store(h.fetchesAhead)
	h.fetchesAhead = false
	h.sent = now
}

// noteEnd is called before the session's locks end. A record can crash its worker before the next
// fetch is sent, so this is never excused for the lack of one.
func (h *holder) noteEnd() { h.unpolled.Store(false) }
