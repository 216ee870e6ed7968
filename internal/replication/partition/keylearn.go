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
	"github.com/oncemq/oncemq/internal/storage/keyindex"
)

// This file lets a mirror learn the idempotency keys of records that it stored without them, for
// example before dedup.by arrived from its source.
//
// The copier names the offset at which the keys must begin. The leader then works back from the key
// floor in steps: a job reads the records just below it, and a settings entry adds their keys and
// lowers the floor. So every record above the floor has its key at all times, and the newest keys,
// which a resend needs, come first. Batches never wait for a step.
//
// The goal is not replicated. After a failover or any error the copier sees that the floor is still
// too high, and asks again.

const (
	// firstStepOffsets is the width of the first step. Later ones double or halve it to fit the limits.
	firstStepOffsets = 1 << 12
	// maxStepBytes limits what a step reads after its first read of stepReadBytes.
	maxStepBytes  = 32 << 20
	stepReadBytes = 1 << 20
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

// continueLearning starts the next step once the last one is applied and durable. It runs at the end
// of each turn.
func (sm *stateMachine) continueLearning() {
	k := sm.keys
	l := k.learner
	if l == nil || k.learning {
		return
	}

	lowest := max(l.goal, sm.LogStart())
	limit := k.pending.LearnLimit()
	if k.pending.Floor() != l.floor || l.floor <= lowest || limit == 0 {
		k.learner = nil
		return
	}

	// The index hides the rows of an earlier dedup.by only once the floor above them is applied.
	if k.applied.Floor() != l.floor || k.index.Prepending() || k.index.Behind() {
		return
	}

	step := &learnStep{scheme: k.pending.Scheme(), first: max(l.floor-l.width, lowest), next: l.floor, limit: limit}
	k.learning = true
	sm.host.RunKeyJob(KeyLearn, func() {
		err := step.read(sm.replica)
		sm.loop.Post(func(now time.Time) {
			k.learning = false
			if k.learner == l { // or else the replica has stepped down since
				sm.raft.SetNow(now)
				sm.endStep(now, step, err)
			}
		})
	})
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
		k.learner = nil
		return
	case err != nil:
		if suppressed, ok := k.failureLog.Allow(now); ok {
			sm.logger.Warn("failed to learn idempotency keys from stored records", "error", err, "suppressed", suppressed)
		}
		k.learner = nil
		return
	case !sm.raft.Ready() || sm.host.MetadataStale() || sm.raft.MajorityFull() || !sm.host.ClaimSpace(len(step.rows)*keyBytes):
		k.learner = nil
		return
	}

	// A clock entry may raise the key floor, so it comes before the check. If batches have taken the
	// room for the keys, the step is repeated with a lower limit.
	sm.stageClockForKeys(now)
	if k.pending.Floor() == step.next && step.scheme.Equal(k.pending.Scheme()) && len(step.rows) <= k.pending.LearnLimit() {
		sm.stageCommand(keySettingsCommand{change: k.pending.Learn(step.first, step.rows, sm.pending.Clock())})
		l.floor = step.first
	}
	sm.proposeStaged()

	if 2*len(step.rows) <= step.limit && 2*step.bytes <= maxStepBytes {
		l.width = min(2*width, batch.MaxBaseOffset/2)
	}
}

// learnStep is the work of one job: the keys of the offsets from first to before next.
type learnStep struct {
	scheme      *keyrules.Scheme
	first, next batch.Offset
	limit       int // of rows

	rows  []keyindex.Row
	bytes int
}

// read fails with keyrules.ErrTooManyRows if the step exceeds a limit, which one offset never does.
func (s *learnStep) read(r *Replica) error {
	var buf []byte
	for from := s.first; from < s.next; {
		if s.bytes > maxStepBytes {
			return keyrules.ErrTooManyRows
		}

		// A read ends before the batch that contains its limit, and the key floor may be inside one.
		var err error
		buf, err = r.readStored(buf[:0], from, r.Status().HighWatermark, stepReadBytes, true)
		if err != nil || len(buf) == 0 {
			return err
		}
		s.bytes += len(buf)

		for rest := buf; len(rest) > 0 && from < s.next; {
			h, _ := batch.ParseHeader(rest) // a read returns whole, verified batches
			s.rows, err = s.scheme.AppendStoredRows(s.rows, s.limit, r.host.KeyCodecs(), rest[:h.Size], h, s.first, s.next)
			if err != nil {
				return fmt.Errorf("batch at offset %d: %w", h.BaseOffset, err)
			}
			from = h.NextOffset()
			rest = rest[h.Size:]
		}
	}
	return nil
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
