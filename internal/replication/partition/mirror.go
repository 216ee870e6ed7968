package partition

import (
	"fmt"
	"time"

	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
)

// This file holds the leader's decision on a mirrored batch.
//
// Such a batch has no producer, so its offset recognizes a retry instead: it is stored only if the
// log, including the proposals, ends where the batch begins. If two copiers both send the offsets
// 500 to 509, the second finds the end at 510, and asks where to go on.
//
// The source has already accepted the records. So no limit of the topic applies, the timestamps
// stay, and no record is dropped as a duplicate. Each still adds its idempotency key, which lets
// the promoted topic recognize a resend.

// Fence reports whether a mirror still accepts its copier. A request can wait in a queue while the
// mirror is sealed, so the loop goroutine calls it when it decides. It must not block.
type Fence func() bool

// errFenced is retriable, because the node may only have lost its lease. Otherwise the retry is
// rejected before it reaches the partition.
var errFenced = fmt.Errorf("%w: this node cannot confirm that the topic is still a mirror", raftgroup.ErrNotLeader)

var appendMirrored = dedupe.Decision{Outcome: dedupe.Append}

// decideMirrored decides on a batch with Submission.Mirror, or returns the job that it needs first.
// That happens only on a partition with idempotency keys.
func (sm *stateMachine) decideMirrored(now time.Time, q *queued, stale bool) keyStep {
	s := q.s
	if err := sm.checkMirrored(now, s, stale); err != nil {
		sm.reject(s, Ack{Err: err})
		return stepDone
	}

	if sm.keys != nil {
		sm.keys.mirroredAt = now
		sm.stageKeySettings()
	}
	if s.Header.Control() || !sm.pendingKeys().Enabled() {
		sm.stageBatch(now, s, appendMirrored)
		return stepDone
	}
	return sm.decideMirroredWithKeys(now, q)
}

// checkMirrored returns an error unless the batch can be stored now, at its own offset.
func (sm *stateMachine) checkMirrored(now time.Time, s *Submission, stale bool) error {
	if err := sm.checkCanDecide(stale); err != nil {
		return err
	}
	if !s.Mirror() {
		return errFenced
	}
	if s.Header.BaseOffset != sm.next {
		return fmt.Errorf("%w: the batch starts at %d, and the mirror ends at %d", ErrOutOfRange, s.Header.BaseOffset, sm.next)
	}

	err := sm.checkCanStore(now, s)
	if err != nil {
		sm.noteRejection(now, err)
	}
	return err
}

// decideMirroredWithKeys is the rest of decideMirrored, for a batch whose records add idempotency
// keys.
func (sm *stateMachine) decideMirroredWithKeys(now time.Time, q *queued) keyStep {
	k := sm.keys
	s := q.s
	sm.stageClockForKeys(now)

	// The keys need no lookup, but its job is also the one that extracts them.
	switch behind := k.index.Behind(); {
	case q.invalid != nil:
		sm.reject(s, Ack{Err: q.invalid})
		return stepDone
	case q.lookupFailed:
		sm.rejectRetriable(s, errLookupFailed)
		return stepDone
	case !q.hasKeysOf(k.pending.Scheme()):
		return stepLookUp
	case behind && !k.flush.failed && k.index.FlushDue():
		return stepFlush
	case behind:
		sm.rejectRetriable(s, errRunsBehind)
		return stepDone
	case k.uncharged >= maxUnchargedBytes:
		sm.rejectRetriable(s, ErrKeysBehind)
		return stepDone
	}

	if err := q.keys.CheckLimits(); err != nil {
		sm.reject(s, Ack{Err: err})
		return stepDone
	}

	if c, must := k.pending.AdmitMirrored(len(q.keys.List)); must {
		sm.stageEviction(c)
	}
	sm.stageKeyed(now, q, appendMirrored, &keyrules.Verdict{Outcome: keyrules.AllNew, Added: q.keys.List})
	return stepDone
}
