package node

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"

	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// removalBatch is the maximum number of Raft groups that share the syncs of one removal job.
const removalBatch = 256

// removal queues the Raft groups of deleted topics for the removal of their files. It uses one
// background worker at a time and yields it after each batch, so snapshots are still written.
//
// Before a batch is removed, the metadata group's commit index is recorded in the state file. Every
// start applies the metadata up to that index before it opens a partition, so it never sees these
// groups as live again. That makes their tombstones unnecessary.
type removal struct {
	node *Node

	mu        sync.Mutex
	groups    []seglog.GroupID
	running   bool             // a job is queued or running
	postponed []seglog.GroupID // waiting for disk space: a removal starts with a write
	committed seglog.Index     // a metadata index at or after every topic deletion of this run
}

// recordDeletion records a metadata index that covers a topic deletion. The metadata group's loop
// calls it before the placer learns of the deletion, which is before Controller.Applied advances.
func (r *removal) recordDeletion(applied seglog.Index) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.committed = applied
}

// add queues closed Raft groups for removal.
func (r *removal) add(groups ...seglog.GroupID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.groups = append(r.groups, groups...)
	if !r.running && len(r.groups) > 0 {
		r.running = true
		r.node.jobs.Add(r.removeNext)
	}
}

// removeNext removes one batch and schedules the next.
func (r *removal) removeNext() {
	n := r.node
	r.mu.Lock()
	groups := slices.Clone(r.groups[:min(len(r.groups), removalBatch)])
	r.groups = r.groups[len(groups):]
	committed := max(r.committed, n.metadata.Applied())
	r.mu.Unlock()

	var postponed []seglog.GroupID
	for i, err := range r.removeGroups(groups, committed) {
		switch {
		case err == nil, errors.Is(err, context.Canceled):
		case errors.Is(err, vfs.ErrSync):
			n.env.Fatal(err)
		case datadir.IsDiskFull(err):
			n.space.ReportFull(err)
			_ = n.shedIndexes(groups[i]) // the removal reports a bad directory
			postponed = append(postponed, groups[i])
		default:
			n.env.Logger.Error("failed to remove files of deleted topic; retrying at next start",
				"dir", n.dir.GroupDir(groups[i]), "error", err)
		}
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	r.postponed = append(r.postponed, postponed...)
	r.running = len(r.groups) > 0
	if r.running {
		n.jobs.Add(r.removeNext)
	}
}

// removeGroups deletes Raft groups and returns one result for each. committed is a metadata index
// that covers the deletion of their topics.
func (r *removal) removeGroups(groups []seglog.GroupID, committed seglog.Index) []error {
	if _, err := r.node.dir.State.SetCommit(metadataGroup, committed); err != nil {
		return slices.Repeat([]error{err}, len(groups))
	}
	configs := make([]raftlog.Config, len(groups))
	for i, g := range groups {
		configs[i] = r.node.dir.GroupConfig(g, [16]byte{}, -1)
	}
	errs := raftlog.DeleteGroups(r.node.running, configs)
	for i, g := range groups {
		if errs[i] == nil {
			r.node.dir.State.ReleaseTombstone(g)
		}
	}
	return errs
}

// resume retries the removals that failed because the disk was full.
func (r *removal) resume() {
	r.mu.Lock()
	postponed := r.postponed
	r.postponed = nil
	r.mu.Unlock()
	r.add(postponed...)
}

// storedGroups returns the Raft groups with a directory or a record in the state file, ascending,
// and the names of all directories.
func (n *Node) storedGroups() (groups []seglog.GroupID, names []string, err error) {
	if names, err = n.env.FS.List(n.dir.GroupsDir()); err != nil {
		return nil, nil, fmt.Errorf("list Raft group directories: %w", err)
	}
	groups = n.dir.State.Groups()
	for _, name := range names {
		if g, err := strconv.ParseUint(name, 16, 64); err == nil {
			groups = append(groups, seglog.GroupID(g))
		}
	}
	slices.Sort(groups)
	return slices.Compact(groups), names, nil
}

// findStoredGroups makes the placer look at every Raft group that an earlier run has left here. Its
// replica may have got a tombstone since, which a metadata snapshot does not show as a change.
func (n *Node) findStoredGroups() error {
	groups, names, err := n.storedGroups()
	stored := make(map[seglog.GroupID]bool, len(groups))
	for _, g := range groups {
		_, hasDirectory := slices.BinarySearch(names, datadir.GroupName(g))
		recorded, _ := n.dir.State.Group(g)
		if g == metadataGroup && recorded.Live && !hasDirectory {
			return fmt.Errorf("%w: %s is missing; if it is on another volume, mount that", datadir.ErrCorrupt, n.dir.GroupDir(g))
		}
		stored[g] = hasDirectory || recorded.Live
	}
	n.placer.SetStored(stored)
	n.moves.hasAside.Store(slices.ContainsFunc(names, func(name string) bool { _, _, ok := parseAside(name); return ok }))
	return err
}

// resumeDeletions finishes the deletions of earlier runs and lets the placer create replicas. The
// View must include everything that was committed before this run started.
func (r *removal) resumeDeletions() error {
	groups, _, err := r.node.storedGroups()
	if err != nil {
		return err
	}
	view := r.node.Topics()
	live := datadir.LiveGroups(view)
	for _, t := range r.node.placer.EndReplay() {
		for _, p := range t.Partitions {
			live[seglog.GroupID(p.Group)] = true // removed when its replica is closed
		}
	}
	for _, g := range groups {
		if r.mayRemove(g, view, live) {
			r.add(g)
		}
	}
	return nil
}

// mayRemove reports whether a Raft group with local files or a state file record is to be removed:
// only if its removal had started or the metadata has a tombstone for it. An unknown group is
// logged and kept, since the metadata may be what has lost data.
func (r *removal) mayRemove(g seglog.GroupID, view *metadata.View, live map[seglog.GroupID]bool) bool {
	group, exists := r.node.dir.State.Group(g)
	switch {
	case live[g]:
		return false
	case view.GroupDeleted(uint64(g)):
		return true // even if only its tombstone is left, which is then released
	case exists && !group.Live:
		return false
	case exists && !r.node.dir.State.HasReplica(g):
		return true // it has a delete intent
	}
	r.node.env.Logger.Error("orphaned partition directory; not removing it", "dir", r.node.dir.GroupDir(g))
	return false
}
