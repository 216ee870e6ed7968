package node

import (
	"fmt"
	"slices"
	"strconv"

	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// deleteReplica closes a replica of a deleted topic and queues its files for removal.
func (w placerWorker) deleteReplica(j job) {
	n := w.node
	t := j.topic.topic
	if err := j.topic.slot(j.partition).close(); err != nil {
		n.env.Logger.Warn("failed to close partition of deleted topic", "topic", t.Name, "partition", j.partition, "error", err)
	}
	group := seglog.GroupID(t.Partitions[j.partition].Group)
	n.members.remove(group) // after close, since a concurrent open may have just added it
	n.partitionLimit.free(1)
	n.removal.add(group)
	if j.topic.unclosed.Add(-1) == 0 {
		n.placer.markClosed(j.topic)
	}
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
	n.placer.stored = make(map[seglog.GroupID]bool, len(groups))
	for _, g := range groups {
		_, hasDirectory := slices.BinarySearch(names, datadir.GroupName(g))
		recorded, _ := n.dir.State.Group(g)
		if g == metadataGroup && recorded.Live && !hasDirectory {
			return fmt.Errorf("%w: %s is missing; if it is on another volume, mount that", datadir.ErrCorrupt, n.dir.GroupDir(g))
		}
		n.placer.stored[g] = hasDirectory || recorded.Live
	}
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
	for _, t := range r.node.placer.endReplay() {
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
