package reorder

import (
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
)

const (
	// successionLasts is how long a producer may wait for a leader that is none any more: with usual settings it believes in it
	// for 5 minutes (metadata.max.age.ms), and waits for its answer for another one.
	failoverWindow = 6 * time.Minute
	// DoubtLasts is how long one gap is doubted: longer than a thread of a busy client waits for a processor.
	GracePeriod = time.Second
	// doubtedMax is how many incarnations of producers are noted. At the bound the batches of others are judged as they are.
	maxGaps = 4096
)

// Succession is the time in which batches may still come back from an earlier leader.
//
// librdkafka has sent A and B to a leader that is gone, and holds C back from the new one until both have failed. The thread of
// the old leader puts A back into the queue, and counts B as ended; the thread of the new one sees that nothing is on its way, and
// sends A and C; only then B is put back. The new leader has never seen B, so PutOff knows nothing of it, and that A was in order
// says nothing of C. Therefore every gap is put off for a moment. The zero value doubts nothing.
type FailoverGrace struct {
	until time.Time
	gaps  map[producerEpoch]observedGap
}

// doubt is a producer's newest gap.
type observedGap struct {
	expected batch.Sequence
	since    time.Time
}

// Succeed begins the succession of a leader that serves from now on.
func NewFailoverGrace(now time.Time) FailoverGrace {
	return FailoverGrace{until: now.Add(failoverWindow), gaps: make(map[producerEpoch]observedGap)}
}

// Doubts reports whether a batch is to be put off because one before it may have gone to an earlier leader. A producer that may
// have been forgotten is put off only once: most likely its batch is in order, and some clients try no more than four times.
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
