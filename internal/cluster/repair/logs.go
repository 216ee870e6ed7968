package repair

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/base/monotonic"
	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/storage/prefix"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// storedLog is the log of a local replica, open or corrupt. Each attempt to open the log makes a
// new one.
type storedLog struct {
	cfg    raftlog.Config
	logger *slog.Logger

	// log is nil if corruption keeps the log from opening. openErr is then the reason, and salvage
	// reads the intact entries. With a log, salvage is for Lender.salvageAside.
	log     *raftlog.Log
	openErr error
	salvage atomic.Pointer[seglog.Salvage]

	// badSnapshots has the first indexes of the segments whose snapshots are known to be corrupt.
	// It is guarded by Logs.mu.
	badSnapshots []raftid.Index
	verification verification

	// failedWrite is set if the disk has failed a write to the log, or to an earlier storedLog of its
	// replica within failedWritePause.
	failedWrite atomic.Pointer[failedWriteError]

	// reopening is set once the node is to open the log again, readOnly once it was tried to serve it
	// for reading, and recomputed once it was tried to write its corrupt key runs again. They belong
	// to the Repairer.
	reopening, readOnly, recomputed bool
}

// failedWritePause is how long a log stays closed after a failed write. It is long enough for
// patchAttempts, so that a replica with intact peers is rebuilt instead.
const failedWritePause = time.Minute

// failedWriteError keeps a log closed that would open, only to fail at its next write.
type failedWriteError struct {
	error
	at time.Time
}

func (e *failedWriteError) Unwrap() error { return e.error }

// keepClosed makes the attempts to open the log fail with err for failedWritePause.
func (s *storedLog) keepClosed(err error) {
	s.failedWrite.Store(&failedWriteError{error: err, at: monotonic.Now()})
}

func (s *storedLog) group() raftid.Group { return s.cfg.Identity.Group }

func (s *storedLog) partition() metadata.PartitionID { return partitionOf(s.cfg.Identity) }

func (s *storedLog) suspect() Suspect { return NewSuspect(s.cfg.Identity, s.log, s.logger) }

func partitionOf(id seglog.Identity) metadata.PartitionID {
	if id.Group == datadir.MetadataGroup {
		return metadata.MetadataGroup
	}
	return metadata.PartitionID{Topic: id.Topic, Partition: id.Partition}
}

// exists reports whether the replica has been neither deleted nor replaced.
func (s *storedLog) exists() bool {
	recorded, _ := s.cfg.State.Group(s.group())
	return recorded.Replica == s.cfg.Identity.Replica && s.cfg.State.HasReplica(s.group())
}

// hasCorruptRun reports whether a key run of the log is known to be corrupt.
func (s *storedLog) hasCorruptRun() bool {
	return isCorruptRun(s.openErr) || s.log != nil && isCorruptRun(s.log.Prefix().Corruption())
}

// isCorruptRun reports whether err is corruption in a key run.
func isCorruptRun(err error) bool {
	corruption, ok := errors.AsType[*seglog.CorruptionError](err)
	return ok && corruption != nil && prefix.IsRunName(corruption.File)
}

// needsRepair reports whether err means that stored data is corrupt or cannot be read.
func needsRepair(err error) bool { return datadir.IsCorruption(err) || datadir.IsUnreadable(err) }

// Logs has the result of the last attempt to open each local log. The zero value is ready for use,
// and its methods are safe for concurrent use.
type Logs struct {
	mu      sync.Mutex
	byGroup map[raftid.Group]*storedLog
}

// OpenVerified is raftlog.OpenGroup, but fails while a key run is still corrupt that an earlier
// attempt has found so, and soon after a failed write. The caller must pass the result to Opened.
func (l *Logs) OpenVerified(ctx context.Context, cfg raftlog.Config) (*raftlog.Log, raftlog.Report, error) {
	last := l.get(cfg.Identity.Group)
	if last == nil {
		return raftlog.OpenGroup(cfg)
	}
	if failed := last.failedWrite.Load(); failed != nil && monotonic.Since(failed.at) < failedWritePause {
		return nil, raftlog.Report{}, failed
	}

	log, report, err := raftlog.OpenGroup(cfg)
	if err != nil || !last.hasCorruptRun() {
		return log, report, err
	}

	// Opening reads no key run, so the replica would go offline again at its next lookup. While it
	// stays unopened, the Repairer writes the runs again.
	for _, f := range log.Prefix().Manifest().Runs {
		if err := log.Prefix().VerifyFile(f, func(int) error { return ctx.Err() }); err != nil {
			return nil, report, errors.Join(fmt.Errorf("verify key runs: %w", err), log.Close())
		}
	}
	return log, report, nil
}

// Opened records the result of opening or creating a log.
func (l *Logs) Opened(cfg raftlog.Config, logger *slog.Logger, log *raftlog.Log, err error) {
	s := &storedLog{cfg: cfg, logger: logger, log: log, openErr: err}
	if failed, ok := errors.AsType[*failedWriteError](err); ok {
		s.failedWrite.Store(failed)
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case needsRepair(err):
		s.salvage.Store(raftlog.NewSalvage(cfg))
	case err != nil:
		delete(l.byGroup, s.group())
		return
	}

	if l.byGroup == nil {
		l.byGroup = map[raftid.Group]*storedLog{}
	}
	l.byGroup[s.group()] = s
}

// Log returns the log of a Raft group's current replica, or nil if it has not been opened.
func (l *Logs) Log(g raftid.Group) *raftlog.Log {
	if s := l.get(g); s != nil {
		return s.log
	}
	return nil
}

// DownloadProgress returns how far a Raft group's replica is with the download of a snapshot.
func (l *Logs) DownloadProgress(g raftid.Group) raftlog.DownloadProgress {
	if log := l.Log(g); log != nil {
		return log.DownloadProgress()
	}
	return raftlog.DownloadProgress{}
}

// MarkBadSnapshot records that the segment which starts at first needs a new snapshot. The log must
// be open.
func (l *Logs) MarkBadSnapshot(g raftid.Group, first raftid.Index) {
	l.setBadSnapshot(l.get(g), first, true)
}

// get returns the log of a Raft group's current replica, or nil. It forgets a deleted replica.
func (l *Logs) get(g raftid.Group) *storedLog {
	l.mu.Lock()
	s := l.byGroup[g]
	l.mu.Unlock()
	if s == nil || s.exists() {
		return s
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	if l.byGroup[g] == s { // a successor may have been opened meanwhile
		delete(l.byGroup, g)
	}
	return nil
}

// groups returns the Raft groups for which get may return a log, ascending.
func (l *Logs) groups() []raftid.Group {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Sorted(maps.Keys(l.byGroup))
}

// badSnapshots returns the first indexes of the segments whose snapshots are known to be corrupt.
func (l *Logs) badSnapshots(s *storedLog) []raftid.Index {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(s.badSnapshots)
}

func (l *Logs) setBadSnapshot(s *storedLog, first raftid.Index, bad bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	s.badSnapshots = slices.DeleteFunc(s.badSnapshots, func(other raftid.Index) bool { return other == first })
	if bad {
		s.badSnapshots = append(s.badSnapshots, first)
	}
}
