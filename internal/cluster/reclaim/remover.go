package reclaim

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// RemovalBatch is the maximum number of Raft groups that share the syncs of one removal job.
const RemovalBatch = 256

// RemoverConfig is what a Remover needs. All fields are required.
type RemoverConfig struct {
	Dir *datadir.Dir
	// Applied returns the applied index of the metadata group.
	Applied func() raftid.Index
	// Background runs a job on another goroutine, and does not block. The end of Running interrupts
	// the jobs.
	Background func(job func())
	Running    context.Context
	Logger     *slog.Logger
	OnDiskFull func(error)
	// Fatal is called after a failed fsync.
	Fatal func(error)
}

// Remover queues the Raft groups of deleted topics for the removal of their files. It uses one
// background worker at a time and yields it after each batch, so snapshots are still written. Its
// methods are safe for concurrent use.
type Remover struct {
	cfg RemoverConfig

	mu        sync.Mutex
	groups    []raftid.Group
	running   bool           // a job is queued or running
	postponed []raftid.Group // waiting for disk space: a removal starts with a write
	committed raftid.Index   // a metadata index at or after every topic deletion of this run
}

// NewRemover returns a Remover with an empty queue.
func NewRemover(cfg RemoverConfig) *Remover { return &Remover{cfg: cfg} }

// RecordDeletion records a metadata index that covers a topic deletion. The metadata group's loop
// calls it before the localreplicas.Manager learns of the deletion, which is before
// Controller.Applied advances.
func (r *Remover) RecordDeletion(applied raftid.Index) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.committed = applied
}

// Add queues closed Raft groups for removal.
func (r *Remover) Add(groups ...raftid.Group) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.groups = append(r.groups, groups...)
	if !r.running && len(r.groups) > 0 {
		r.running = true
		r.cfg.Background(r.removeNext)
	}
}

// Resume retries the removals that failed because the disk was full.
func (r *Remover) Resume() {
	r.mu.Lock()
	postponed := r.postponed
	r.postponed = nil
	r.mu.Unlock()
	r.Add(postponed...)
}

// Busy reports whether a removal is queued or running. A postponed one does not count.
func (r *Remover) Busy() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.running
}

// removeNext removes one batch and schedules the next.
func (r *Remover) removeNext() {
	r.mu.Lock()
	groups := slices.Clone(r.groups[:min(len(r.groups), RemovalBatch)])
	r.groups = r.groups[len(groups):]
	committed := max(r.committed, r.cfg.Applied())
	r.mu.Unlock()

	var postponed []raftid.Group
	for i, err := range r.removeGroups(groups, committed) {
		switch {
		case err == nil, errors.Is(err, context.Canceled):
		case errors.Is(err, vfs.ErrSync):
			r.cfg.Fatal(err)
		case datadir.IsDiskFull(err):
			r.cfg.OnDiskFull(err)
			_ = ShedIndexes(r.cfg.Dir, groups[i]) // the removal reports a bad directory
			postponed = append(postponed, groups[i])
		default:
			r.cfg.Logger.Error("failed to remove files of deleted topic; retrying at next start",
				"dir", r.cfg.Dir.GroupDir(groups[i]), "error", err)
		}
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	r.postponed = append(r.postponed, postponed...)
	r.running = len(r.groups) > 0
	if r.running {
		r.cfg.Background(r.removeNext)
	}
}

// removeGroups deletes Raft groups and returns one result for each. committed is a metadata index
// that covers the deletion of their topics.
func (r *Remover) removeGroups(groups []raftid.Group, committed raftid.Index) []error {
	// Every start applies the metadata up to the recorded commit index before it opens a partition,
	// so it never sees these groups as live again. That makes their tombstones unnecessary.
	if _, err := r.cfg.Dir.State.SetCommit(datadir.MetadataGroup, committed); err != nil {
		return slices.Repeat([]error{err}, len(groups))
	}

	configs := make([]raftlog.Config, len(groups))
	for i, g := range groups {
		configs[i] = r.cfg.Dir.GroupConfig(g, [16]byte{}, -1)
	}

	errs := raftlog.DeleteGroups(r.cfg.Running, configs)
	for i, g := range groups {
		if errs[i] == nil {
			r.cfg.Dir.State.ReleaseTombstone(g)
		}
	}
	return errs
}

// FinishEarlier queues those of the stored Raft groups whose removal an earlier run has not
// finished. view must include everything that was committed before this run started. closing are
// the deleted topics whose groups are added as their replicas are closed.
func (r *Remover) FinishEarlier(stored []raftid.Group, view *metadata.View, closing []*metadata.Topic) {
	inUse := datadir.LiveGroups(view)
	for _, t := range closing {
		for _, p := range t.Partitions {
			inUse[raftid.Group(p.Group)] = true
		}
	}

	for _, g := range stored {
		if !inUse[g] && r.mayRemove(g, view) {
			r.Add(g)
		}
	}
}

// mayRemove reports whether a Raft group that belongs to no topic is to be removed: only if the
// metadata has a tombstone for it, or its removal had started.
func (r *Remover) mayRemove(g raftid.Group, view *metadata.View) bool {
	group, exists := r.cfg.Dir.State.Group(g)
	switch {
	case view.GroupDeleted(uint64(g)):
		return true // even if only its tombstone is left, which is then released
	case exists && !group.Live:
		return false
	case exists && !r.cfg.Dir.State.HasReplica(g):
		return true // it has a delete intent
	}

	// An unknown group is kept, since the metadata may be what has lost data.
	r.cfg.Logger.Error("orphaned partition directory; not removing it", "dir", r.cfg.Dir.GroupDir(g))
	return false
}

// ShedIndexes calls raftlog.ShedIndexes for a Raft group whose files are to be removed.
func ShedIndexes(dir *datadir.Dir, g raftid.Group) error {
	return raftlog.ShedIndexes(dir.GroupConfig(g, [16]byte{}, -1), raftgroup.MaxIndex)
}
