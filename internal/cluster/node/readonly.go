package node

import (
	"fmt"

	"github.com/oncemq/oncemq/internal/cluster/leaders"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// serveReadOnly lets consumers read the intact records of a partition whose only replica is too
// corrupt to open. With other replicas, nothing here would tell which entries are committed. The
// consumer offsets are excluded, because a coordinator must write.
func (r *repairer) serveReadOnly(s *storedLog) {
	n := r.node
	if s.log != nil || s.readOnly {
		return
	}
	id, view := s.cfg.Identity, n.Topics()
	topic, exists := view.ByID(id.Topic)
	placement, _ := view.Placement(s.partition())
	p, offline := r.offlineByCorruption(s)
	if !exists || !offline || topic.Name == metadata.OffsetsTopic || len(placement.Voters)+len(placement.Learners) != 1 {
		return
	}
	s.readOnly = true
	if !n.dir.IsOnlyMember(topic, id.Partition) {
		return
	}
	log, err := raftlog.OpenReadOnly(s.cfg)
	if err != nil {
		s.logger.Warn("corrupt partition cannot be read either", "error", err)
		return
	}
	_ = r.whileInSlot(s, p, func(j job) error {
		status := p.Status()
		if isCorruptRun(s.openErr) {
			status.Offline = fmt.Errorf("%w: %w", partition.ErrKeysCorrupt, s.openErr)
			s.logger.Error("key run of the only replica is corrupt; to write again, stop the broker and run the command",
				"command", fmt.Sprintf("oncemq accept-loss %s %s/%d", n.cfg.Dir, topic.Name, id.Partition), "error", s.openErr)
		}
		term, report := max(status.Term, 1), n.newHost(id.Group, s.logger, nil).ReportCorruption
		j.topic.slot(j.partition).replica.Store(partition.OpenReadOnly(id.Replica, term, status.Offline, log, report))
		n.leaders.ApplyLocal(id.Group, leaders.Row{Leader: id.Replica, Term: term, Ready: true, InSync: []seglog.ReplicaID{id.Replica}})
		s.logger.Warn("serving the intact records of the corrupt replica; writes are rejected",
			"log_start", int64(log.LogStart), "end", int64(log.End))
		if log.LogStartLimit > log.LogStart {
			s.logger.Warn("an entry that moved the log start is unreadable; deleted records may be served again",
				"before_offset", int64(log.LogStartLimit))
		}
		return nil
	})
}
