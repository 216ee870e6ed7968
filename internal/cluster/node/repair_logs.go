package node

import (
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// storedLog is the log of a local replica, open or corrupt, as lending, patching and scrubbing use
// it. None of them goes through the replica's loop, so they wake no Raft group.
type storedLog struct {
	cfg    raftlog.Config
	logger *slog.Logger
	// log is nil if corruption keeps the log from opening. openErr is then the reason, and salvage
	// reads the intact entries. With a log, salvage is for salvageAside.
	log     *raftlog.Log
	openErr error
	salvage atomic.Pointer[seglog.Salvage]
	// badSnapshots has the first indexes of the segments whose snapshots the scrubber has found
	// corrupt. It is guarded by storedLogs.mu.
	badSnapshots []seglog.Index
	verification verification
	// reopening is set once the placer is to open the log again, and readOnly once it was tried to
	// serve it for reading. They belong to the repairer.
	reopening, readOnly bool
}

func (s *storedLog) partition() metadata.PartitionID { return partitionOf(s.cfg.Identity) }

func partitionOf(id seglog.Identity) metadata.PartitionID {
	if id.Group == metadataGroup {
		return metadata.MetadataGroup
	}
	return metadata.PartitionID{Topic: id.Topic, Partition: id.Partition}
}

// exists reports whether the replica has been neither deleted nor replaced.
func (s *storedLog) exists() bool {
	recorded, _ := s.cfg.State.Group(s.cfg.Identity.Group)
	return recorded.Replica == s.cfg.Identity.Replica && s.cfg.State.HasReplica(s.cfg.Identity.Group)
}

// storedLogs has the result of the last attempt to open each local log.
type storedLogs struct {
	mu      sync.Mutex
	byGroup map[seglog.GroupID]*storedLog
}

// opened records the result of raftlog.OpenGroup.
func (l *storedLogs) opened(cfg raftlog.Config, logger *slog.Logger, log *raftlog.Log, err error) {
	s := &storedLog{cfg: cfg, logger: logger, log: log, openErr: err}
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case datadir.IsCorruption(err) || datadir.IsUnreadable(err):
		s.salvage.Store(raftlog.NewSalvage(cfg))
	case err != nil:
		delete(l.byGroup, cfg.Identity.Group)
		return
	}
	if l.byGroup == nil {
		l.byGroup = map[seglog.GroupID]*storedLog{}
	}
	l.byGroup[cfg.Identity.Group] = s
}

// get returns the log of a Raft group's current replica, or nil.
func (l *storedLogs) get(g seglog.GroupID) *storedLog {
	l.mu.Lock()
	s := l.byGroup[g]
	l.mu.Unlock()
	if s == nil || s.exists() {
		return s
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.byGroup[g] == s {
		delete(l.byGroup, g)
	}
	return nil
}

// groups returns the Raft groups for which get may return a log, ascending.
func (l *storedLogs) groups() []seglog.GroupID {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Sorted(maps.Keys(l.byGroup))
}

// badSnapshots returns the first indexes of the segments whose snapshots are known to be corrupt.
func (l *storedLogs) badSnapshots(s *storedLog) []seglog.Index {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(s.badSnapshots)
}

func (l *storedLogs) setBadSnapshot(s *storedLog, first seglog.Index, bad bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	s.badSnapshots = slices.DeleteFunc(s.badSnapshots, func(other seglog.Index) bool { return other == first })
	if bad {
		s.badSnapshots = append(s.badSnapshots, first)
	}
}
