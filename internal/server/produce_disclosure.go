package server

import (
	"maps"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/security"
)

// A node reports disclosureBurst conflicts at once to a principal that may not read their topics, and
// then one more in each disclosureInterval.
const (
	disclosureBurst    = 10
	disclosureInterval = time.Minute
)

// disclosures limits the guesses at a stored record by a principal that may write but not read it.
//
// Such a principal can send many payloads with one idempotency key, and see which is no conflict. Each
// wrong guess is a conflict, and an honest producer has few of those. So only conflicts are counted,
// and beyond the limit a response says which records were dropped, but not which of them are conflicts.
//
// The zero value is ready, and safe for concurrent use.
type disclosures struct {
	mu sync.Mutex
	// restored has the time at which a principal has its whole burst again.
	restored map[security.Principal]time.Time
	// swept is when the principals that have it were last removed.
	swept time.Time
}

// limit removes from an acknowledgment what the principal must not learn. conflicts is their number.
func (d *disclosures) limit(r *wire.ProduceResult, principal security.Principal, conflicts int32, now time.Time) {
	r.Outcomes = r.Outcomes.WithheldAfter(d.take(principal, int(conflicts), now))

	// A batch has originals only if all its records were dropped.
	for i := range r.Originals {
		r.Originals[i].Conflict = r.Outcomes.Of(i) == wire.OutcomeConflict
	}
}

// take returns how many conflicts a principal may learn of, and uses up to want of them.
func (d *disclosures) take(principal security.Principal, want int, now time.Time) (available int) {
	d.mu.Lock()
	defer d.mu.Unlock()

	if now.Sub(d.swept) > disclosureInterval {
		maps.DeleteFunc(d.restored, func(_ security.Principal, at time.Time) bool { return at.Before(now) })
		d.swept = now
	}

	used := max(d.restored[principal].Sub(now), 0)
	available = max(int((disclosureBurst*disclosureInterval-used)/disclosureInterval), 0)
	if taken := min(want, available); taken > 0 {
		if d.restored == nil {
			d.restored = make(map[security.Principal]time.Time)
		}
		d.restored[principal] = now.Add(used + time.Duration(taken)*disclosureInterval)
	}
	return available
}
