package partition

import (
	"encoding/binary"
	"fmt"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// stageRules stages the entries that the deduplication rules need ahead of a batch: the switch to
// the cluster's rules version, and the leader change. Both wait for a batch, so that an upgrade or
// a failover writes nothing to idle partitions.
//
// A term alone does not show a leader change, because the restart of a single voter starts one too.
func (sm *stateMachine) stageRules(id batch.Identity) {
	if rules := sm.host.Rules(); rules > sm.pending.Rules() {
		sm.stageCommand(rulesCommand{rules})
	}
	if sm.leaderStart > sm.pending.LeaderStart() && id.ID >= 0 && sm.pending.Rules() >= dedupe.Rules2 {
		sm.stageCommand(leaderChangeCommand{sm.leaderStart})
	}
}

// logAppendTime reports whether new batches get the leader's time. Under dedupe.Rules1 a retry
// could not get its original's time, so they do not.
func (sm *stateMachine) logAppendTime() bool {
	return sm.settings.LogAppendTime && max(sm.host.Rules(), sm.pending.Rules()) >= dedupe.Rules2
}

// setAppendTime applies message.timestamp.type to a new batch, and returns its log append time or
// 0.
func (sm *stateMachine) setAppendTime(now time.Time, data []byte) int64 {
	if !sm.logAppendTime() {
		return 0
	}
	return batch.SetAppendTime(data, max(now.UnixMilli(), 1)).AppendTime()
}

// rulesCommand switches the partition to a newer version of the deduplication rules.
type rulesCommand struct{ version uint16 }

func decodeRules(payload []byte) (command, error) {
	if len(payload) != 2 {
		return nil, errPayload
	}
	return rulesCommand{binary.BigEndian.Uint16(payload)}, nil
}

func (rulesCommand) kind() seglog.Kind { return seglog.KindRules }

func (c rulesCommand) appendTo(dst []byte) []byte {
	return binary.BigEndian.AppendUint16(dst, c.version)
}

func (c rulesCommand) addToPending(sm *stateMachine) { sm.pending.SetRules(c.version) }

func (c rulesCommand) apply(sm *stateMachine, _ time.Time) error {
	if err := sm.table.SetRules(c.version); err != nil {
		return fmt.Errorf("%w: %w", raftgroup.ErrNewerLog, err)
	}
	return nil
}

// leaderChangeCommand records that the batches below an offset are from earlier leaders.
type leaderChangeCommand struct{ offset batch.Offset }

func decodeLeaderChange(payload []byte) (command, error) {
	offset, err := decodeNumber(payload)
	return leaderChangeCommand{batch.Offset(offset)}, err
}

func (leaderChangeCommand) kind() seglog.Kind { return seglog.KindLeaderChange }

func (c leaderChangeCommand) appendTo(dst []byte) []byte {
	return binary.BigEndian.AppendUint64(dst, uint64(c.offset))
}

func (c leaderChangeCommand) addToPending(sm *stateMachine) { sm.pending.SetLeaderStart(c.offset) }

func (c leaderChangeCommand) apply(sm *stateMachine, _ time.Time) error {
	if c.offset > sm.highWatermark {
		return &MismatchError{
			Detail: fmt.Sprintf("leader change at %d above the high watermark %d", c.offset, sm.highWatermark),
		}
	}
	sm.table.SetLeaderStart(c.offset)
	return nil
}
