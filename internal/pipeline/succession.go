package pipeline

import (
	"time"

	"github.com/oncemq/oncemq/internal/batch"
	"github.com/oncemq/oncemq/internal/dedupe"
)

const (
	// successionLasts is how long a producer may wait for a leader that is none any more: with usual settings it believes in it
	// for 5 minutes (metadata.max.age.ms), and waits for its answer for another one.
	successionLasts = 6 * time.Minute
	// doubtsMax is how often a producer's batches are put off. After the first time it waits for the earlier leader. But in
	// librdkafka one thread ends that wait, another one may send B again at once, and only then the first puts A before it.
	doubtsMax = 2
	// doubtedMax is how many producers are noted. At the bound the batches of others are judged as they are.
	doubtedMax = 4096
)

// Succession is the time in which batches may still lie with an earlier leader.
//
// A producer sends batch A to the leader, which is frozen or cut off and does not answer. It hears of the new leader, and sends B
// there while it still waits. The new leader has never seen A, so PutOff knows nothing of it. Therefore a batch that does not
// follow on what is stored is put off when it is the first that this leader hears of its producer. The zero value doubts nothing.
type Succession struct {
	until time.Time
	own   batch.Offset // the first that this leader gives
	// doubted is how often a producer was; doubtsMax also for one that began here with a retry.
	doubted map[batch.ProducerID]int
}

// Succeed begins the succession of a leader that serves from now on, and stores from offset own on.
func Succeed(now time.Time, own batch.Offset) Succession {
	return Succession{until: now.Add(successionLasts), own: own, doubted: make(map[batch.ProducerID]int)}
}

// Doubts reports whether a batch, of which head has decided d, is to be put off because one before it may lie with an earlier leader.
func (u *Succession) Doubts(head *dedupe.Head, d dedupe.Decision, s batch.Stamp, now time.Time) bool {
	most := doubtsMax
	switch d.Reason {
	case dedupe.Gap, dedupe.EpochNotFromZero, dedupe.FirstContactNotZero:
	case dedupe.FirstContactForgotten: // most likely it is in order, and some clients try no more than four times
		most = 1
	default:
		return false
	}
	times, noted := u.doubted[s.ID]
	if !now.Before(u.until) || times >= most || !noted && (head.Latest(s) >= u.own || len(u.doubted) >= doubtedMax) {
		return false
	}
	u.doubted[s.ID]++
	return true
}

// Retried notes a retry of the stored batch at offset base. A producer that begins with one waits for no earlier leader.
func (u *Succession) Retried(id batch.ProducerID, base batch.Offset) {
	if base < u.own && u.doubted[id] == 0 && len(u.doubted) < doubtedMax {
		u.doubted[id] = doubtsMax
	}
}
