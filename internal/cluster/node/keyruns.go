package node

import (
	"errors"
	"fmt"

	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/storage/prefix"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// This file handles corrupt key runs. They differ between replicas, so a replica patches one from its
// own log, or else is rebuilt.

// isCorruptRun reports whether err is corruption in a key run.
func isCorruptRun(err error) bool {
	corruption, ok := errors.AsType[*seglog.CorruptionError](err)
	return ok && corruption != nil && prefix.IsRunName(corruption.File)
}

// hasCorruptRun reports whether a key run of the log is known to be corrupt. s may be nil.
func (s *storedLog) hasCorruptRun() bool {
	return s != nil && (isCorruptRun(s.openErr) || s.log != nil && isCorruptRun(s.log.Prefix().Corruption()))
}

// openVerified is raftlog.OpenGroup, which reads no key run. If the last attempt has found one corrupt,
// it verifies them all. The replica then stays unopened, and is rebuilt or served for reading, instead
// of going offline again at the next lookup.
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

// patchKeyRuns writes the corrupt key runs of the offline replica p again from its log, and reopens it.
func (r *repairer) patchKeyRuns(s *storedLog, p *partition.Replica) error {
	runs, err := raftlog.PatchKeyRuns(r.node.running, s.cfg, keyrules.AppendFrameRows, datadir.KeyFloor, func(change func() error) error {
		return r.whileInSlot(s, p, func(job) error { return change() })
	})
	if runs > 0 {
		s.logger.Warn("wrote corrupt key runs again from the log; check this disk", "runs", runs)
		s.reopening = r.reopenOffline(s, p) == nil
	}
	return err
}
