package partition

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
)

// This file lets a partition learn the idempotency keys of records that it stored without them.
//
// The leader works back from the key floor in steps: a job reads the records just below it
// (keylearnstep.go), and a settings entry adds their keys and lowers the floor. So every record above
// the floor has its key at all times, and the newest keys, which a resend needs, come first. Batches
// never wait for a step.
//
// The entry that turns keys on, or changes their source, sets keyrules.Change.Learning. Every leader
// then learns until it reaches records that are older than the window, and clears that in the log.
//
// A mirror must have the keys of its source and no others, so its copier names the offset at which
// they begin. That goal is not replicated. After a failover or any error the copier sees that the floor
// is still too high, and asks again.

const (
	// firstStepOffsets is the width of the first step. Later ones double or halve it to fit the limits.
	firstStepOffsets = 1 << 12
	// wholeWindow is the goal of keyrules.Change.Learning.
	wholeWindow batch.Offset = -1

	// learnRetryDelay is the pause while the leader cannot propose, and learnFailureDelay that after a
	// failed read.
	learnRetryDelay   = time.Second
	learnFailureDelay = 10 * time.Second
)

var errCannotLearn = fmt.Errorf("%w: the partition cannot learn idempotency keys now", raftgroup.ErrNotLeader)

// keyLearner is a leader's progress toward a key floor.
type keyLearner struct {
	// floor is the pending key floor after the last step. If anything else moves that, the goal is out
	// of date.
	goal, floor batch.Offset
	// width is the number of offsets in the next step.
	width batch.Offset
}

// LearnKeys makes a mirror's leader start to learn the keys of its records from an offset on, as far
// as dedup.keys.max allows. KeyCoverage shows the progress. It fails with raftgroup.ErrNotLeader unless
// fence returns true and the partition has KeyCoverage.Learns.
func (r *Replica) LearnKeys(ctx context.Context, from batch.Offset, fence Fence) error {
	if r.loop == nil {
		return r.offline()
	}

	rejection, err := raftgroup.Query(ctx, r.loop, func() error { return r.startLearning(from, fence) })
	if err != nil {
		return err
	}
	return rejection
}

func (r *Replica) startLearning(goal batch.Offset, fence Fence) error {
	sm := r.sm
	if err := sm.checkCanDecide(sm.host.MetadataStale()); err != nil {
		return err
	}
	if !fence() || !sm.learnsKeys() {
		return errCannotLearn
	}

	// The log gets new settings only with a batch, and the source may be idle.
	sm.stageKeySettings()
	sm.proposeStaged()

	sm.keys.learnFrom(goal)
	return nil
}

// learnFrom starts the learner at the pending key floor, or gives it a new goal.
func (k *keyState) learnFrom(goal batch.Offset) {
	if k.learner == nil {
		k.learner = &keyLearner{width: firstStepOffsets}
	}
	k.learner.goal = goal
	k.learner.floor = k.pending.Floor()
}

func (sm *stateMachine) learnsKeys() bool {
	return sm.settings.Keys.Mirror && sm.settings.Keys.Enabled() && sm.host.LearnsKeys()
}

// keyChange returns the entry that puts the topic's settings in force after state, if it needs one.
// next is the offset of the next batch. relearns means that the entry ends keys which must be learned
// again.
func (sm *stateMachine) keyChange(
	state *keyrules.State, next batch.Offset, newSecret func() keyrules.Secret,
) (c keyrules.Change, differs, relearns bool) {
	want := sm.settings.Keys
	want.Hashed = sm.host.HashesPayloads()

	c, differs = state.Reconfigure(want, sm.settings.KeysRevision, next, newSecret)
	if !differs || !sm.learnsKeys() {
		return c, differs, false
	}

	// The source has matched headers in any case for a while already. All keys are learned again,
	// unless that would lose those of removed records.
	hasAllRecords := state.Floor() >= sm.LogStart() && sm.compaction.Target <= state.Floor()
	if c.Settings.IgnoreCase && !state.Settings().IgnoreCase && hasAllRecords {
		relearns = c.Floor < next // or else another dedup.by or header has ended them
		c.Floor = next
	}

	// Keys that expired long ago must not make those below the new floor look expired.
	if c.Floor > state.Floor() {
		c.Learned = &keyrules.Learned{Next: c.Floor}
	}
	return c, true, relearns
}

// owesLearning reports whether this replica leads, and the log or the topic's settings ask it to learn.
func (sm *stateMachine) owesLearning() bool {
	if !sm.raft.Ready() {
		return false
	}
	pending := sm.keys.pending
	return pending.Learning() || sm.settings.Keys.AsksToLearn(pending.Revision()) && sm.next > sm.LogStart()
}

// resumeLearning starts the learner for the whole window, or records that nothing is left for it.
func (sm *stateMachine) resumeLearning(now time.Time) {
	k := sm.keys
	k.learning = false
	sm.raft.SetNow(now)

	if sm.owesLearning() && sm.canProposeLearning(0) {
		sm.stageKeySettings() // the partition may get no batch
		switch {
		case !k.pending.Learning():
		case k.pending.Floor() <= sm.LogStart() || k.pending.LearnLimit() == 0:
			sm.stageCommand(keySettingsCommand{change: k.pending.EndLearning()})
		default:
			k.learnFrom(wholeWindow)
		}
		sm.proposeStaged()
	}

	if k.learner == nil {
		sm.pauseLearning(learnRetryDelay)
	}
}

func (sm *stateMachine) canProposeLearning(keys int) bool {
	return sm.raft.CheckReady() == nil && !sm.host.MetadataStale() && !sm.raft.MajorityFull() &&
		sm.host.ClaimSpace(keys*keyBytes)
}

// pauseLearning drops the learner. If learning is owed, a timer resumes it, because an idle partition
// has no further turns.
func (sm *stateMachine) pauseLearning(delay time.Duration) {
	k := sm.keys
	k.learner = nil
	if sm.owesLearning() {
		k.learning = true
		sm.host.After(delay, func() { sm.loop.Post(sm.resumeLearning) })
	}
}

// continueLearning starts the next step once the last one is applied and durable. It runs at the end
// of each turn.
func (sm *stateMachine) continueLearning() {
	k := sm.keys
	if k.learning {
		return
	}

	l := k.learner
	if l == nil || k.pending.Floor() != l.floor || l.floor <= max(l.goal, sm.LogStart()) ||
		k.pending.LearnLimit() == 0 || k.pending.Learning() != (l.goal == wholeWindow) {
		k.learner = nil
		if sm.owesLearning() { // nothing can be proposed at the end of a turn
			k.learning = true
			sm.loop.Post(sm.resumeLearning)
		}
		return
	}

	// The index hides the rows of an earlier dedup.by only once the floor above them is applied.
	if k.applied.Floor() != l.floor || k.index.Prepending() || k.index.Behind() {
		return
	}

	// A record gets its key only once it is known to be committed.
	if sm.lastStable() < l.floor {
		return
	}

	step := sm.planStep(l)
	k.learning = true
	sm.host.RunKeyJob(KeyLearn, func() {
		err := step.run()
		sm.loop.Post(func(now time.Time) {
			k.learning = false
			if k.learner == l { // or else the replica has stepped down since
				sm.raft.SetNow(now)
				sm.endStep(now, step, err)
			}
		})
	})
}

// planStep takes the log's state from the loop, because the published status may be a turn behind.
func (sm *stateMachine) planStep(l *keyLearner) *learnStep {
	pending := sm.keys.pending
	step := &learnStep{
		log:    StableLog{replica: sm.replica, end: sm.highWatermark, aborted: sm.txns.applied.Aborted()},
		scheme: pending.Scheme(),
		first:  max(l.floor-l.width, l.goal, sm.LogStart()),
		next:   l.floor,
		limit:  pending.LearnLimit(),
		clock:  max(sm.pending.Clock(), 0),
	}
	if l.goal == wholeWindow {
		step.window = &stepWindow{
			applied:     sm.raft.Applied(),
			expiredUpTo: pending.ExpiredUpTo(sm.logTime(sm.raft.Now())),
			length:      pending.Settings().Window,
		}
	}
	return step
}

// endStep proposes the keys that a job has read.
func (sm *stateMachine) endStep(now time.Time, step *learnStep, err error) {
	k := sm.keys
	l := k.learner
	width := step.next - step.first

	switch {
	case errors.Is(err, keyrules.ErrTooManyRows):
		l.width = max(width/2, 1)
		return
	case errors.Is(err, ErrOutOfRange): // the log start offset has risen
		sm.pauseLearning(learnRetryDelay)
		return
	case err != nil:
		if suppressed, ok := k.failureLog.Allow(now); ok {
			sm.logger.Warn("failed to learn idempotency keys from stored records", "error", err, "suppressed", suppressed)
		}
		sm.pauseLearning(learnFailureDelay)
		return
	case !sm.canProposeLearning(len(step.rows)):
		sm.pauseLearning(learnRetryDelay)
		return
	}

	// A clock entry may raise the key floor or bring new settings, so it comes before the check. If
	// batches have taken the room for the keys, the step is repeated with a lower limit.
	sm.stageClockForKeys(now)
	switch {
	case !step.fits(k.pending):
	case step.first == step.next:
		sm.stageCommand(keySettingsCommand{change: k.pending.EndLearning()})
	default:
		if step.window == nil {
			step.clock = sm.pending.Clock()
		}
		sm.stageCommand(keySettingsCommand{change: k.pending.Learn(step.first, step.rows, step.clock)})
		l.floor = step.first
	}
	sm.proposeStaged()

	// Raft drops proposals during a leadership transfer. The step would be repeated without a pause.
	if step.fits(k.pending) {
		sm.pauseLearning(learnRetryDelay)
		return
	}

	if 2*len(step.rows) <= step.limit && 2*step.bytes <= maxStepBytes {
		l.width = min(max(2*width, l.width), batch.MaxBaseOffset/2)
	}
}

// unreadOffsets returns Status.KeysUnread for the latest settings, which the loop may not have seen.
func (s *Status) unreadOffsets(latest keyrules.Settings) int64 {
	if latest.AsksToLearn(s.keysRevision) {
		return int64(max(s.NextOffset-s.LogStart, 0))
	}
	return s.KeysUnread
}

// KeyCoverage says which applied records have their idempotency keys, and counts those from an offset
// on. The keys that the topic's settings end do not count, even before the log has those settings.
func (r *Replica) KeyCoverage(ctx context.Context, from batch.Offset) (wire.KeyCoverage, error) {
	if r.loop == nil {
		return wire.KeyCoverage{}, r.offline()
	}
	return raftgroup.Query(ctx, r.loop, func() wire.KeyCoverage { return r.sm.keyCoverage(from) })
}

func (sm *stateMachine) keyCoverage(from batch.Offset) wire.KeyCoverage {
	state := sm.appliedKeys().Clone()
	if c, differs, _ := sm.keyChange(state, sm.highWatermark, func() keyrules.Secret { return keyrules.Secret{} }); differs {
		state = withChange(state, c)
	}

	settings := state.Settings()
	return wire.KeyCoverage{Header: settings.Header, KeyCounts: wire.KeyCounts{
		Floor:        state.Floor(),
		LogStart:     sm.LogStart(),
		End:          sm.highWatermark,
		Held:         state.HeldFrom(from),
		WindowMillis: settings.Window.Milliseconds(),
		Max:          settings.KeysMax,
		By:           uint8(settings.By),
		IgnoreCase:   settings.IgnoreCase,
		Expired:      state.FloorExpired(sm.logTime(sm.raft.Now())),
		Full:         state.Full(),
		Learns:       sm.learnsKeys(),
	}}
}
