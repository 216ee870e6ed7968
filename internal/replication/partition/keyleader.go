package partition

import (
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/keyround"
)

// keyLeader implements askingLeader and replyingLeader, and so is the only way from a keyAsker or a
// keyReplier back to the state machine.
type keyLeader struct{ sm *stateMachine }

func (l keyLeader) term() batch.Term { return l.sm.raft.Term() }

func (l keyLeader) highWatermark() batch.Offset { return l.sm.highWatermark }

func (l keyLeader) intents() *keyround.Round { return l.sm.keys.asker.round }

func (l keyLeader) hasMinISR() bool { return l.sm.checkMinISR(l.sm.raft.Now(), -1) == nil }

func (l keyLeader) post(task func(now time.Time)) { l.sm.loop.Post(task) }

func (l keyLeader) decideQueued(now time.Time) { l.sm.decideQueued(now) }

func (l keyLeader) noteRejection(now time.Time, err error) { l.sm.noteRejection(now, err) }

func (l keyLeader) checkKeyJob(now time.Time, err error) { l.sm.checkKeyJob(now, err) }

func (l keyLeader) rejectBlocked(now time.Time, s *Submission, reason error) {
	if suppressed, ok := l.sm.keys.blockedLog.Allow(now); ok {
		l.sm.logger.Warn("rejecting batches that depend on another partition", "error", reason, "suppressed", suppressed)
	}
	l.sm.rejectRetriable(s, reason)
}
