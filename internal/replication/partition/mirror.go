package partition

import (
	"fmt"
	"time"

	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
)

// This file holds the leader's decision on a mirrored batch.
//
// Such a batch has no producer, so its offset recognizes a retry instead: it is stored only if the
// log, including the proposals, ends where the batch begins. If two copiers both send the offsets
// 500 to 509, the second finds the end at 510, and asks where to go on.
//
// The source has already accepted the records. So no limit of the topic applies, the timestamps
// stay, and no record is dropped as a duplicate.

// Fence reports whether a mirror still accepts its copier. A request can wait in a queue while the
// mirror is sealed, so the loop goroutine calls it when it decides. It must not block.
type Fence func() bool

// errFenced is retriable, because the node may only have lost its lease. Otherwise the retry is
// rejected before it reaches the partition.
var errFenced = fmt.Errorf("%w: this node cannot confirm that the topic is still a mirror", raftgroup.ErrNotLeader)

// decideMirrored decides on a batch with Submission.Mirror, in a partition without idempotency keys.
func (sm *stateMachine) decideMirrored(now time.Time, s *Submission, stale bool) {
	if err := sm.checkMirrored(now, s, stale); err != nil {
		sm.reject(s, Ack{Err: err})
		return
	}
	sm.stageBatch(now, s, dedupe.Decision{Outcome: dedupe.Append})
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
