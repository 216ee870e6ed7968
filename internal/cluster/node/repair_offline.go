package node

import (
	"errors"
	"fmt"

	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/leaders"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/placer"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/storage/prefix"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// This file handles replicas that corruption keeps offline. Key runs differ between replicas, so a
// replica patches one from its own log, or else is rebuilt.

// isCorruptRun reports whether err is corruption in a key run.
func isCorruptRun(err error) bool {
	corruption, ok := errors.AsType[*seglog.CorruptionError](err)
	return ok && corruption != nil && prefix.IsRunName(corruption.File)
}

// hasCorruptRun reports whether a key run of the log is known to be corrupt. s may be nil.
func (s *storedLog) hasCorruptRun() bool {
	return s != nil && (isCorruptRun(s.openErr) || s.log != nil && isCorruptRun(s.log.Prefix().Corruption()))
}

// openVerified is raftlog.OpenGroup, which reads no key run. If the last attempt has found one
// corrupt, it verifies them all. The replica then stays unopened, and is rebuilt or served for
// reading, instead of going offline again at the next lookup.
func (r *repairer) openVerified(cfg raftlog.Config) (*raftlog.Log, raftlog.Report, error) {
	log, report, err := raftlog.OpenGroup(cfg)
	if err != nil || !r.logs.get(cfg.Identity.Group).hasCorruptRun() {
		return log, report, err
	}
	for _, f := range log.Prefix().Manifest().Runs {
		if err := log.Prefix().VerifyFile(f, func(int) error { return r.node.running.Err() }); err != nil {
			return nil, report, errors.Join(fmt.Errorf("verify key runs: %w", err), log.Close())
		}
	}
	return log, report, nil
}

// patchKeyRuns writes the corrupt key runs of the offline replica p again from its log, and reopens
// it.
func (r *repairer) patchKeyRuns(s *storedLog, p *partition.Replica) error {
	runs, err := raftlog.PatchKeyRuns(r.node.running, s.cfg, keyrules.AppendFrameRows, datadir.KeyFloor, func(change func() error) error {
		return r.whileInSlot(s, p, func(placer.Slot) error { return change() })
	})
	if runs > 0 {
		s.logger.Warn("wrote corrupt key runs again from the log; check this disk", "runs", runs)
		s.reopening = r.reopenOffline(s, p) == nil
	}
	return err
}

// offlineByCorruption returns a partition's replica, and whether corruption keeps it offline.
func (r *repairer) offlineByCorruption(s *storedLog) (*partition.Replica, bool) {
	p, ok := r.node.Partition(s.cfg.Identity.Topic, s.cfg.Identity.Partition)
	if !ok {
		return nil, false
	}
	err := p.Status().Offline
	return p, datadir.IsCorruption(err) || datadir.IsUnreadable(err)
}

// whileInSlot runs f if p is still the replica of a log's partition, and keeps it from being
// replaced meanwhile.
func (r *repairer) whileInSlot(s *storedLog, p *partition.Replica, f func(placer.Slot) error) error {
	id := s.partition()
	slot, ok := r.node.placer.Find(id.Topic, id.Partition)
	if !ok {
		return placer.ErrReplaced
	}
	return slot.WhileHolding(p, func() error {
		if r.logs.get(s.cfg.Identity.Group) != s {
			return placer.ErrReplaced
		}
		return f(slot)
	})
}

// reopenOffline closes the offline replica p and has the placer open it again.
func (r *repairer) reopenOffline(s *storedLog, p *partition.Replica) error {
	return r.whileInSlot(s, p, func(slot placer.Slot) error {
		status := p.Status()
		s.logger.Info("reopening offline replica")
		r.node.placer.Reopen(slot, partition.OpenOffline(status.Term, status.Offline), s.logger)
		return nil
	})
}

// serveReadOnly lets consumers read the intact records of a partition whose only replica is too
// corrupt to open. With other replicas, nothing here would tell which entries are committed. The
// coordinators' topics are excluded, because a coordinator must write.
func (r *repairer) serveReadOnly(s *storedLog) {
	n := r.node
	if s.log != nil || s.readOnly {
		return
	}
	id, view := s.cfg.Identity, n.Topics()
	topic, exists := view.ByID(id.Topic)
	placement, _ := view.Placement(s.partition())
	p, offline := r.offlineByCorruption(s)
	if !exists || !offline || metadata.IsCoordinatorTopic(topic.Name) || len(placement.Voters)+len(placement.Learners) != 1 {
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

	status := p.Status()
	if isCorruptRun(s.openErr) {
		status.Offline = fmt.Errorf("%w: %w", partition.ErrKeysCorrupt, s.openErr)
		s.logger.Error("key run of the only replica is corrupt; to write again, stop the broker and run the command",
			"command", fmt.Sprintf("oncemq accept-loss %s %s/%d", n.cfg.Dir, topic.Name, id.Partition), "error", s.openErr)
	}
	term, report := max(status.Term, 1), n.newHost(id.Group, s.logger, nil).ReportCorruption
	readOnly := partition.OpenReadOnly(id.Replica, term, status.Offline, log, report)

	_ = r.whileInSlot(s, p, func(slot placer.Slot) error {
		slot.Replace(readOnly)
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
