package reorder

import (
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
)

const (
	// failoverWindow is how long a producer may keep waiting for a deposed leader. By default it
	// trusts its metadata for 5 minutes (metadata.max.age.ms) and waits another minute for the
	// response.
	failoverWindow = 6 * time.Minute
	// GracePeriod is how long one gap gets retriable errors. It exceeds the time that a thread of a
	// busy client waits for a CPU.
	GracePeriod = time.Second
	// maxGaps limits the tracked producer epochs. Gaps of any others get the plain decision.
	maxGaps = 4096
)

// FailoverGrace covers the time after a failover in which batches sent to the previous leader may
// still be retried.
//
// librdkafka has sent A and B to a failed leader and holds C back until both have failed. The old
// leader's thread requeues A and counts B as finished. The new leader's thread sees nothing in
// flight and sends A and C before B is requeued. The new leader has never seen B, so
// RetriableRejections cannot explain the gap, and A being in order says nothing about C. Every gap
// therefore gets a short grace period. The zero value grants none.
type FailoverGrace struct {
	until time.Time
	gaps  map[producerEpoch]observedGap
}

// observedGap is a producer's latest gap.
type observedGap struct {
	expected batch.Sequence
	since    time.Time
}

// NewFailoverGrace returns the FailoverGrace of a leader that starts serving at now.
func NewFailoverGrace(now time.Time) FailoverGrace {
	return FailoverGrace{until: now.Add(failoverWindow), gaps: make(map[producerEpoch]observedGap)}
}

// CoversGap reports whether s must get a retriable error because its predecessor may have gone to
// an earlier leader. A possibly expired producer gets only one: its batch is probably in order, and
// some clients try at most four times.
func (u *FailoverGrace) CoversGap(d dedupe.Decision, s batch.Identity, now time.Time) bool {
	gap := d.Reason == dedupe.Gap || d.Reason == dedupe.UnknownProducerNotFromZero
	if !gap && d.Reason != dedupe.UnknownProducerMaybeExpired || !now.Before(u.until) {
		return false
	}
	key := producerEpoch{s.ID, s.Epoch}
	switch last, known := u.gaps[key]; {
	case known && !gap:
		return false
	case known && last.expected == d.Expected:
		return now.Sub(last.since) < GracePeriod
	case !known && len(u.gaps) >= maxGaps:
		return false
	}
	u.gaps[key] = observedGap{expected: d.Expected, since: now}
	return true
}
