package repair

import (
	"context"
	"errors"
	"fmt"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/leadertable"
	"github.com/oncemq/oncemq/internal/cluster/localreplicas"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/storage/offlinelog"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
)

// This file handles the replicas that corruption keeps offline.

// offlineByCorruption returns a partition's replica, and whether corruption keeps it offline.
func (r *Repairer) offlineByCorruption(s *storedLog) (*partition.Replica, bool) {
	p, ok := r.cfg.LocalReplicas.Replica(s.cfg.Identity.Topic, s.cfg.Identity.Partition)
	return p, ok && needsRepair(p.Status().Offline)
}

// hold calls f if p is still the replica of a partition and s its log, and keeps both from being
// replaced meanwhile.
func (r *Repairer) hold(s *storedLog, p *partition.Replica, f func(localreplicas.Slot) error) error {
	id := s.partition()
	slot, ok := r.cfg.LocalReplicas.Find(id.Topic, id.Partition)
	if !ok {
		return localreplicas.ErrReplaced
	}

	return slot.WhileHolding(p, func() error {
		if r.cfg.Logs.get(s.group()) != s {
			return localreplicas.ErrReplaced
		}
		return f(slot)
	})
}

// guardFiles returns the guard for the files of the offline replica p.
func (r *Repairer) guardFiles(s *storedLog, p *partition.Replica) guard {
	return func(change func() error) error {
		return r.hold(s, p, func(localreplicas.Slot) error { return change() })
	}
}

// reasonToClose returns why a replica whose log is open cannot be repaired while it runs, or nil.
func (s *storedLog) reasonToClose(ctx context.Context) error {
	if s.log == nil {
		return nil
	}
	if failed := s.failedWrite.Load(); failed != nil {
		return failed.error
	}

	// Key runs are written again only in a closed log. If that cannot succeed, the replica is of more
	// use running: it votes, and serves until a lookup needs the corrupt part.
	if corruption := s.log.Prefix().Corruption(); isCorruptRun(corruption) && s.log.MayPatchKeyRuns(ctx, datadir.KeyFloor) {
		return corruption
	}
	return nil
}

// patchKeyRuns writes the corrupt key runs of the offline replica p again from its own log, and
// reopens it. Key runs differ between replicas, so no peer can lend them.
func (r *Repairer) patchKeyRuns(ctx context.Context, s *storedLog, p *partition.Replica) error {
	s.recomputed = true

	var learned bool
	err := r.hold(s, p, func(slot localreplicas.Slot) error {
		learned = slot.Topic().MayHaveLearnedKeys()
		return nil
	})
	if err != nil {
		return err
	}

	runs, err := offlinelog.PatchKeyRuns(ctx, s.cfg, keyrules.AppendFrameRows, datadir.KeyFloor, learned, r.guardFiles(s, p))
	if runs > 0 {
		s.logger.Warn("wrote corrupt key runs again from the log; check this disk", "runs", runs)
	}

	// If no run is corrupt now, the error was transient.
	if _, pending := s.cfg.State.Pending(s.group()); err == nil && !pending {
		r.reopenOffline(s, p)
	}
	return err
}

// reopenOffline closes the offline replica p and has the node open it again.
func (r *Repairer) reopenOffline(s *storedLog, p *partition.Replica) {
	err := r.hold(s, p, func(slot localreplicas.Slot) error {
		status := p.Status()
		if s.log != nil && errors.Is(status.Offline, raftlog.ErrUnwritable) {
			s.keepClosed(status.Offline)
		}

		s.logger.Info("reopening offline replica")
		r.cfg.LocalReplicas.Reopen(slot, partition.OpenOffline(status.Term, status.Offline), s.logger)
		return nil
	})
	s.reopening = err == nil
}

// ServeReadOnly lets consumers read the intact records of the partitions whose only replica is too
// corrupt to open. Call it before Run, which does the same for later corruption.
func (r *Repairer) ServeReadOnly() {
	for _, suspect := range r.cfg.Faults.all() {
		if s := r.cfg.Logs.get(suspect.id.Group); s != nil {
			r.serveReadOnly(s)
		}
	}
}

func (r *Repairer) serveReadOnly(s *storedLog) {
	if s.log != nil || s.readOnly {
		return
	}

	// A corrupt key run needs no operator unless the log lacks its keys.
	if isCorruptRun(s.openErr) && !s.recomputed {
		return
	}

	view := r.cfg.View()
	topic, exists := view.ByID(s.cfg.Identity.Topic)
	p, offline := r.offlineByCorruption(s)
	if !exists || !offline {
		return
	}

	// A coordinator must write.
	if metadata.IsCoordinatorTopic(topic.Name) {
		return
	}

	// With other replicas, nothing here would tell which entries are committed.
	placement, _ := view.Placement(s.partition())
	if len(placement.Voters)+len(placement.Learners) != 1 {
		return
	}
	s.readOnly = true
	if r.cfg.Dir.IsOnlyMember(topic, s.cfg.Identity.Partition) {
		r.openReadOnly(s, p, topic.Name)
	}
}

// openReadOnly replaces the offline replica p with one that leads and only serves reads.
func (r *Repairer) openReadOnly(s *storedLog, p *partition.Replica, topic string) {
	log, err := offlinelog.OpenReadOnly(s.cfg)
	if err != nil {
		s.logger.Warn("corrupt partition cannot be read either", "error", err)
		return
	}

	// A consumer that has read a batch which then vanishes would skip the next one at its offset.
	if log.MayServeUnsynced(s.openErr) {
		s.logger.Warn("not serving the corrupt replica, because its newest records may not be on disk", "error", s.openErr)
		return
	}

	id := s.cfg.Identity
	status := p.Status()
	if isCorruptRun(s.openErr) {
		status.Offline = fmt.Errorf("%w: %w", partition.ErrKeysCorrupt, s.openErr)
		command := fmt.Sprintf("oncemq accept-loss %s %s/%d", r.cfg.Dir.Path, topic, id.Partition)
		s.logger.Error("key run of the only replica is corrupt; to write again, stop the broker and run the command",
			"command", command, "error", s.openErr)
	}

	term := max(status.Term, 1)
	readOnly := partition.OpenReadOnly(id.Replica, term, status.Offline, log, r.cfg.CorruptionLog(s.logger))

	_ = r.hold(s, p, func(slot localreplicas.Slot) error {
		slot.Replace(readOnly)

		// The replica has no Raft loop that would announce it as the leader.
		row := leadertable.Row{Leader: id.Replica, Term: term, Ready: true, InSync: []raftid.Replica{id.Replica}}
		r.cfg.Leaders.ApplyLocal(id.Group, row)

		s.logger.Warn("serving the intact records of the corrupt replica; writes are rejected",
			"log_start", int64(log.LogStart), "end", int64(log.End))
		if log.LogStartLimit > log.LogStart {
			s.logger.Warn("an entry that moved the log start is unreadable; deleted records may be served again",
				"before_offset", int64(log.LogStartLimit))
		}
		return nil
	})
}
