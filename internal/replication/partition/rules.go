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
func (p *stateMachine) stageRules(id batch.Identity) {
	if rules := p.host.Rules(); rules > p.pending.Rules() {
		p.stageCommand(rulesCommand{rules})
	}
	if p.leaderStart > p.pending.LeaderStart() && id.ID >= 0 && p.pending.Rules() >= dedupe.Rules2 {
		p.stageCommand(leaderChangeCommand{p.leaderStart})
	}
}

// logAppendTime reports whether new batches get the leader's time. Under dedupe.Rules1 a retry
// could not get its original's time, so they do not.
func (p *stateMachine) logAppendTime() bool {
	return p.settings.LogAppendTime && max(p.host.Rules(), p.pending.Rules()) >= dedupe.Rules2
}

// stamp applies message.timestamp.type to a new batch, and returns its log append time or 0.
func (p *stateMachine) stamp(now time.Time, data []byte) int64 {
	if !p.logAppendTime() {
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

func (c rulesCommand) track(p *stateMachine) { p.pending.SetRules(c.version) }

func (c rulesCommand) apply(p *stateMachine, _ time.Time) error {
	if err := p.table.SetRules(c.version); err != nil {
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

func (c leaderChangeCommand) track(p *stateMachine) { p.pending.SetLeaderStart(c.offset) }

func (c leaderChangeCommand) apply(p *stateMachine, _ time.Time) error {
	if c.offset > p.highWatermark {
		return &MismatchError{Detail: fmt.Sprintf("leader change at %d above the high watermark %d", c.offset, p.highWatermark)}
	}
	p.table.SetLeaderStart(c.offset)
	return nil
}
