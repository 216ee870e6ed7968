package partition

import (
	"fmt"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/storage/keyindex"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// This file applies the entries for idempotency keys. It looks nothing up: the leader has decided.

// keySettingsCommand changes the dedup.* settings, evicts keys by raising the key floor, or adds the
// keys that the partition has learned by lowering it.
type keySettingsCommand struct {
	change keyrules.Change
	// evicted points to the number of keys that an eviction removes. Only its proposer knows that.
	evicted *int64
}

func decodeKeySettings(payload []byte) (command, error) {
	change, err := keyrules.ParseChange(payload)
	return keySettingsCommand{change: change}, err
}

func (keySettingsCommand) kind() seglog.Kind { return seglog.KindKeySettings }

func (c keySettingsCommand) appendTo(dst []byte) []byte { return c.change.AppendTo(dst) }

func (c keySettingsCommand) addToPending(sm *stateMachine) {
	sm.keys.pending = withChange(sm.keys.pending, c.change)
}

func (c keySettingsCommand) apply(sm *stateMachine, _ time.Time) error {
	learned := c.change.Learned
	floor := c.change.Floor
	if learned != nil {
		floor = learned.Next
	}
	if floor > sm.highWatermark {
		return &MismatchError{
			Detail: fmt.Sprintf("key floor %d above the high watermark %d", floor, sm.highWatermark),
		}
	}

	sm.useKeys()
	k := sm.keys
	k.applied = withChange(k.applied, c.change)

	if k.applied.Floor() < floor {
		if k.index.Behind() {
			k.overflow += len(learned.Rows)
		}
		k.index.Prepend(c.change.Floor, learned.Next, learned.Rows)
		k.learnedAt = sm.raft.Applied() + 1
	}
	return nil
}

func (c keySettingsCommand) applied(sm *stateMachine, _ bool) {
	if c.evicted != nil {
		sm.host.CountKeys(KeyCounts{EvictedEarly: *c.evicted})
	}
}

// applyKeysFrame keeps a keys frame for the batch that follows it.
func (sm *stateMachine) applyKeysFrame(e *pb.Entry, c raftlog.Command) error {
	frame, err := keyrules.ParseKeys(c.Payload)
	if err != nil {
		return newerCommand(c, err)
	}

	if sm.appliedKeys() != nil { // accept-loss may have discarded the settings
		sm.keys.frame = frame
		sm.keys.frameIndex = raftid.Index(e.GetIndex())
	}
	return nil
}

// applyDuplicates advances the sequence of a batch that had only duplicates.
func (sm *stateMachine) applyDuplicates(now time.Time, e *pb.Entry, c raftlog.Command) error {
	frame, err := keyrules.ParseDuplicates(c.Payload)
	if err != nil {
		return newerCommand(c, err)
	}

	// As for a batch, every replica repeats the leader's decision on the sequence.
	id := frame.Identity
	if d := sm.table.Decide(id); d.Outcome != dedupe.Append || !frame.Fits(sm.highWatermark) {
		return &MismatchError{Decision: d, Detail: fmt.Sprintf(
			"duplicates of producer %d epoch %d sequence %d with the response %d at the high watermark %d: %v, %v",
			id.ID, id.Epoch, id.First, frame.Response, sm.highWatermark, d.Outcome, d.Reason)}
	}

	sm.savePriorWindow(now, e, id)
	sm.table.RecordDuplicates(id, sm.highWatermark, frame.Response)
	sm.table.NoteArrival(id.ID, sm.logTime(now))
	sm.sequenceGaps.Applied(id)
	sm.appliedKeys().Count(frame.Counts)
	return nil
}

// takeKeysFrame must be called for each applied entry. It returns the keys frame directly before e,
// if there is one.
func (sm *stateMachine) takeKeysFrame(e *pb.Entry) (_ keyrules.KeysFrame, ok bool) {
	k := sm.keys
	if k == nil || k.frameIndex == 0 {
		return keyrules.KeysFrame{}, false
	}

	// A frame that a crash or an election has parted from its batch is followed by the next
	// leader's empty entry, and is void. Its keys would otherwise suppress the resend of records
	// that were never stored.
	frame := k.frame
	adjacent := k.frameIndex+1 == raftid.Index(e.GetIndex())

	k.frame = keyrules.KeysFrame{}
	k.frameIndex = 0
	return frame, adjacent
}

// addKeys adds the keys and the counts of the batch that was just applied.
func (sm *stateMachine) addKeys(frame keyrules.KeysFrame, h batch.Header) {
	k := sm.keys
	k.applied.Count(frame.Counts)
	if !k.applied.Enabled() { // accept-loss may have put later settings in force
		return
	}

	// Committed keys must be applied even if the flushes are behind; see maxOverflowKeys.
	if k.index.Behind() {
		k.overflow += frame.Len()
	}

	rows := spareRows.Get().(*[keptRows]keyindex.Row)
	k.index.Add(frame.AppendRows(rows[:0]))
	spareRows.Put(rows)
	k.applied.AddKeys(sm.table.Clock(), frame.Len(), h.NextOffset())
}
