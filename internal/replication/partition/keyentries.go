package partition

import (
	"fmt"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/keydedup"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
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
	sm.keys.AddPendingChange(c.change)
}

func (c keySettingsCommand) apply(sm *stateMachine, _ time.Time) error {
	floor := c.change.Floor
	if learned := c.change.Learned; learned != nil {
		floor = learned.Next
	}
	if floor > sm.highWatermark {
		return &MismatchError{
			Detail: fmt.Sprintf("key floor %d above the high watermark %d", floor, sm.highWatermark),
		}
	}

	sm.useKeys()
	sm.keys.ApplyChange(c.change)
	return nil
}

func (c keySettingsCommand) applied(sm *stateMachine, _ bool) {
	if c.evicted != nil {
		sm.host.CountKeys(keydedup.Counts{EvictedEarly: *c.evicted})
	}
}

// applyKeysFrame keeps a keys frame for the batch that follows it.
func (sm *stateMachine) applyKeysFrame(e *pb.Entry, c raftlog.Command) error {
	frame, err := keyrules.ParseKeys(c.Payload)
	if err != nil {
		return newerCommand(c, err)
	}

	sm.keys.ApplyFrame(raftid.Index(e.GetIndex()), frame)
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
	sm.keys.Applied().Count(frame.Counts)
	return nil
}
