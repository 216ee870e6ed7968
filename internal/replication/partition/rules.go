package partition

import (
	"encoding/binary"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// stageRules stages the entries that the deduplication rules need ahead of a batch: the switch to
// the cluster's rules version, and the leader change. Both wait for a batch, so that an upgrade or
// a failover writes nothing to idle partitions.
//
// A term alone does not show a leader change, because the restart of a single voter starts one too.
func (p *stateMachine) stageRules(id batch.Identity) {
	if rules := p.host.Rules(); rules > p.pending.Rules() {
		p.stageCommand(binary.BigEndian.AppendUint16(nil, rules), command{kind: seglog.KindRules, rules: rules})
	}
	if p.leaderStart > p.pending.LeaderStart() && id.ID >= 0 && p.pending.Rules() >= dedupe.Rules2 {
		p.stageCommand(binary.BigEndian.AppendUint64(nil, uint64(p.leaderStart)),
			command{kind: seglog.KindLeaderChange, leaderStart: p.leaderStart})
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
