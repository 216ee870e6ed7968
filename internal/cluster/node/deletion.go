package node

import (
	"fmt"
	"slices"
	"strconv"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// endReplica closes the replica of a deleted topic, and has the files of its group removed.
func (n *Node) deleteReplica(j job) {
	t := j.topic.topic
	if err := j.topic.slot(j.partition).close(); err != nil {
		n.env.Logger.Warn("closing a partition of a deleted topic", "topic", t.Name, "partition", j.partition, "error", err)
	}
	group := seglog.GroupID(t.Partitions[j.partition].Group)
	n.members.remove(group) // behind close: who was opening it has made it a member
	n.partitionLimit.free(1)
	n.remove(group)
	if j.topic.unclosed.Add(-1) == 0 {
		n.placer.markClosed(j.topic)
	}
}

// resumeDeletions finishes the deletions of earlier runs and lets the placer create replicas. The
// View must include everything that was committed before this run started.
func (n *Node) resumeDeletions() error {
	names, err := n.env.FS.List(n.groupsDir())
	if err != nil {
		return fmt.Errorf("look for groups: %w", err)
	}
	groups := n.state.Groups()
	for _, name := range names {
		if g, err := strconv.ParseUint(name, 16, 64); err == nil {
			groups = append(groups, seglog.GroupID(g))
		}
	}
	slices.Sort(groups)
	view := n.Topics()
	live := liveGroups(view)
	for _, t := range n.placer.endReplay() {
		for _, p := range t.Partitions {
			live[seglog.GroupID(p.Group)] = true // it is removed when its replica is closed
		}
	}
	for _, g := range slices.Compact(groups) {
		if n.mayRemove(g, view, live) {
			n.remove(g)
		}
	}
	return nil
}

// mayRemove decides about a group that has files or a record here. It is removed only if its deletion was begun, or if
// raft0 says that its topic was deleted: one of which raft0 knows nothing is left alone, and reported, since it may be
// raft0 that has lost something.
func (n *Node) mayRemove(g seglog.GroupID, view *metadata.View, live map[seglog.GroupID]bool) bool {
	group, exists := n.state.Group(g)
	switch {
	case live[g]:
		return false
	case view.GroupDeleted(uint64(g)):
		return true // even if only its tombstone is left, which is then released
	case exists && !group.Live:
		return false
	case exists && !n.state.HasReplica(g):
		return true // it has a delete intent
	}
	n.env.Logger.Error("a group belongs to no topic, and to none that was deleted: it is left as it is", "dir", n.groupConfig(g, [16]byte{}, -1).Dir)
	return false
}

// ownedGroups are the groups of all topics, and raft0.
func liveGroups(view *metadata.View) map[seglog.GroupID]bool {
	owned := map[seglog.GroupID]bool{metadataGroup: true}
	for _, t := range view.All() {
		for _, p := range t.Partitions {
			owned[seglog.GroupID(p.Group)] = true
		}
	}
	return owned
}
