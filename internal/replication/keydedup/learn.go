package keydedup

import (
	"errors"
	"time"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// This file lets a partition learn the idempotency keys of records that it stored without them.
//
// The leader works back from the key floor in steps: a job reads the records just below it
// (learnstep.go), and a settings entry adds their keys and lowers the floor. So every record above
// the floor has its key at all times, and the newest keys, which a resend needs, come first.
// Batches never wait for a step.
//
// The entry that turns keys on, or changes their source, sets keyrules.Change.Learning. Every
// leader then learns until it reaches records that are older than the window, and clears that in
// the log.
//
// A mirror must have the keys of its source and no others, so its copier names the offset at which
// they begin. That goal is not replicated. After a failover or any error the copier sees that the
// floor is still too high, and asks again.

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

// keyLearner is a leader's progress toward a key floor.
type keyLearner struct {
	// floor is the pending key floor after the last step. If anything else moves that, the goal is out
	// of date.
	goal, floor batch.Offset
	// width is the number of offsets in the next step.
	width batch.Offset
}

// Learn makes a mirror's leader start to learn the keys from an offset on. It returns false if the
// partition does not learn keys that way. k may be nil.
func (k *State) Learn(goal batch.Offset) bool {
	if k == nil || !learnsKeys(k.partition) {
		return false
	}

	// The log gets new settings only with a batch, and the source may be idle.
	k.StageSettings()
	k.partition.Propose()

	k.learnFrom(goal)
	return true
}

// Learned returns the index of the last applied entry that has lowered the key floor, or 0. flush
// makes the learned keys durable, and may run on any goroutine. k may be nil.
func (k *State) Learned() (at raftid.Index, flush func() error) {
	flush = func() error { return nil }
	if k == nil {
		return 0, flush
	}
	if k.index.Prepending() {
		flush = k.index.Flush
	}
	return k.learnedAt, flush
}

func learnsKeys(log Log) bool {
	settings, _ := log.Settings()
	return settings.Mirror && settings.Enabled()
}

// learnFrom starts the learner at the pending key floor, or gives it a new goal.
func (k *State) learnFrom(goal batch.Offset) {
	if k.learner == nil {
		k.learner = &keyLearner{width: firstStepOffsets}
	}
	k.learner.goal = goal
	k.learner.floor = k.pending.Floor()
}

// keyChange returns the entry that puts the topic's settings in force after state, if it needs one.
// next is the offset of the next batch. relearns means that the entry ends keys which must be
// learned again.
func keyChange(
	log Log, host Host, state *keyrules.State, next batch.Offset, newSecret func() keyrules.Secret,
) (c keyrules.Change, differs, relearns bool) {
	want, revision := log.Settings()
	want.Hashed = host.HashesPayloads()

	c, differs = state.Reconfigure(want, revision, next, newSecret)
	if !differs || !learnsKeys(log) {
		return c, differs, false
	}

	// The source has matched headers in any case for a while already. All keys are learned again,
	// unless that would lose those of removed records.
	at := log.Position()
	hasAllRecords := state.Floor() >= at.LogStart && at.CompactionTarget <= state.Floor()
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

// owesLearning reports whether this replica leads, and the log or the topic's settings ask it to
// learn.
func (k *State) owesLearning() bool {
	if !k.raft.Ready() {
		return false
	}
	settings, _ := k.partition.Settings()
	at := k.partition.Position()
	return k.pending.Learning() || settings.AsksToLearn(k.pending.Revision()) && at.Next > at.LogStart
}

// resumeLearning starts the learner for the whole window, or records that nothing is left for it.
func (k *State) resumeLearning(now time.Time) {
	k.learning = false
	k.raft.SetNow(now)

	if k.owesLearning() && k.canProposeLearning(0) {
		k.StageSettings() // the partition may get no batch
		switch {
		case !k.pending.Learning():
		case k.pending.Floor() <= k.partition.Position().LogStart || k.pending.LearnLimit() == 0:
			k.partition.StageChange(k.pending.EndLearning(), nil)
		default:
			k.learnFrom(wholeWindow)
		}
		k.partition.Propose()
	}

	if k.learner == nil {
		k.pauseLearning(learnRetryDelay)
	}
}

func (k *State) canProposeLearning(keys int) bool {
	return k.raft.CheckReady() == nil && !k.host.MetadataStale() && !k.raft.MajorityFull() &&
		k.host.ClaimSpace(keys*keyBytes)
}

// pauseLearning drops the learner. If learning is owed, a timer resumes it, because an idle
// partition has no further turns.
func (k *State) pauseLearning(delay time.Duration) {
	k.learner = nil
	if k.owesLearning() {
		k.learning = true
		k.host.After(delay, func() { k.partition.Post(k.resumeLearning) })
	}
}

// continueLearning starts the next step once the last one is applied and durable. It runs at the
// end of each turn.
func (k *State) continueLearning() {
	if k.learning {
		return
	}

	l := k.learner
	if l == nil || k.pending.Floor() != l.floor || l.floor <= max(l.goal, k.partition.Position().LogStart) ||
		k.pending.LearnLimit() == 0 || k.pending.Learning() != (l.goal == wholeWindow) {
		k.learner = nil
		if k.owesLearning() { // nothing can be proposed at the end of a turn
			k.learning = true
			k.partition.Post(k.resumeLearning)
		}
		return
	}

	// The index hides the rows of an earlier dedup.by only once the floor above them is applied.
	if k.applied.Floor() != l.floor || k.index.Prepending() || k.index.Behind() {
		return
	}

	// A record gets its key only once it is known to be committed.
	if k.partition.Position().LastStable < l.floor {
		return
	}

	step := k.planStep(l)
	k.learning = true
	k.host.RunKeyJob(JobLearn, func() {
		err := step.run()
		k.partition.Post(func(now time.Time) {
			k.learning = false
			if k.learner == l { // or else the replica has stepped down since
				k.raft.SetNow(now)
				k.endStep(now, step, err)
			}
		})
	})
}

// planStep takes the log's state from the loop, because the published status may be a turn behind.
func (k *State) planStep(l *keyLearner) *learnStep {
	pending := k.pending
	step := &learnStep{
		log:      k.partition.Stored(),
		segments: k.raft.Log().Segments(),
		host:     k.host,
		scheme:   pending.Scheme(),
		first:    max(l.floor-l.width, l.goal, k.partition.Position().LogStart),
		next:     l.floor,
		limit:    pending.LearnLimit(),
		clock:    max(k.partition.Position().Clock, 0),
	}
	if l.goal == wholeWindow {
		step.window = &stepWindow{
			applied:     k.raft.Applied(),
			expiredUpTo: pending.ExpiredUpTo(k.partition.LogTime(k.raft.Now())),
			length:      pending.Settings().Window,
		}
	}
	return step
}

// endStep proposes the keys that a job has read.
func (k *State) endStep(now time.Time, step *learnStep, err error) {
	l := k.learner
	width := step.next - step.first

	switch {
	case errors.Is(err, keyrules.ErrTooManyRows):
		l.width = max(width/2, 1)
		return
	case errors.Is(err, seglog.ErrOutOfRange): // the log start offset has risen
		k.pauseLearning(learnRetryDelay)
		return
	case err != nil:
		if suppressed, ok := k.failureLog.Allow(now); ok {
			k.logger.Warn("failed to learn idempotency keys from stored records", "error", err, "suppressed", suppressed)
		}
		k.pauseLearning(learnFailureDelay)
		return
	case !k.canProposeLearning(len(step.rows)):
		k.pauseLearning(learnRetryDelay)
		return
	}

	// A clock entry may raise the key floor or bring new settings, so it comes before the check. If
	// batches have taken the room for the keys, the step is repeated with a lower limit.
	k.stageClock(now)
	switch {
	case !step.fits(k.pending):
	case step.first == step.next:
		k.partition.StageChange(k.pending.EndLearning(), nil)
	default:
		if step.window == nil {
			step.clock = k.partition.Position().Clock
		}
		k.partition.StageChange(k.pending.Learn(step.first, step.rows, step.clock), nil)
		l.floor = step.first
	}
	k.partition.Propose()

	// Raft drops proposals during a leadership transfer. The step would be repeated without a pause.
	if step.fits(k.pending) {
		k.pauseLearning(learnRetryDelay)
		return
	}

	if 2*len(step.rows) <= step.limit && 2*step.bytes <= maxStepBytes {
		l.width = min(max(2*width, l.width), batch.MaxBaseOffset/2)
	}
}

// Coverage says which applied records have their idempotency keys, and counts those from an offset
// on. The keys that the topic's settings end do not count, even before the log has those settings.
// applied may be nil.
func Coverage(log Log, host Host, applied *keyrules.State, now time.Time, from batch.Offset) wire.KeyCoverage {
	at := log.Position()
	state := applied.Clone()
	if c, differs, _ := keyChange(log, host, state, at.HighWatermark, func() keyrules.Secret { return keyrules.Secret{} }); differs {
		state = withChange(state, c)
	}

	settings := state.Settings()
	return wire.KeyCoverage{Header: settings.Header, KeyCounts: wire.KeyCounts{
		Floor:        state.Floor(),
		LogStart:     at.LogStart,
		End:          at.HighWatermark,
		Held:         state.HeldFrom(from),
		WindowMillis: settings.Window.Milliseconds(),
		Max:          settings.KeysMax,
		By:           uint8(settings.By),
		IgnoreCase:   settings.IgnoreCase,
		Expired:      state.FloorExpired(log.LogTime(now)),
		Full:         state.Full(),
		Learns:       learnsKeys(log),
	}}
}
