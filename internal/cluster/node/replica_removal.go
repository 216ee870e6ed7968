package node

import (
	"fmt"
	"slices"
	"strconv"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/reclaim"
)

func (n *Node) newRemover() *reclaim.Remover {
	return reclaim.NewRemover(reclaim.RemoverConfig{
		Dir:        n.dir,
		Applied:    func() raftid.Index { return n.metadata.Applied() },
		Background: n.jobs.Add,
		Running:    n.running,
		Logger:     n.env.Logger,
		OnDiskFull: n.space.ReportFull,
		Fatal:      n.env.Fatal,
	})
}

// storedGroups returns the Raft groups with a directory or a record in the state file, ascending,
// and the names of all directories.
func (n *Node) storedGroups() (groups []raftid.Group, names []string, err error) {
	if names, err = n.env.FS.List(n.dir.GroupsDir()); err != nil {
		return nil, nil, fmt.Errorf("list Raft group directories: %w", err)
	}

	groups = n.dir.State.Groups()
	for _, name := range names {
		if g, err := strconv.ParseUint(name, 16, 64); err == nil {
			groups = append(groups, raftid.Group(g))
		}
	}
	slices.Sort(groups)
	return slices.Compact(groups), names, nil
}

// findStoredGroups makes the localreplicas.Manager look at every Raft group that an earlier run has
// left here. Its replica may have got a tombstone since, which a metadata snapshot does not show as
// a change.
func (n *Node) findStoredGroups() error {
	groups, names, err := n.storedGroups()
	stored := make(map[raftid.Group]bool, len(groups))
	for _, g := range groups {
		_, hasDirectory := slices.BinarySearch(names, datadir.GroupName(g))
		recorded, _ := n.dir.State.Group(g)
		if g == metadataGroup && recorded.Live && !hasDirectory {
			return fmt.Errorf("%w: %s is missing; if it is on another volume, mount that",
				datadir.ErrCorrupt, n.dir.GroupDir(g))
		}
		stored[g] = hasDirectory || recorded.Live
	}

	n.localReplicas.SetStored(stored)
	n.moves.retirer.SetStored(names)
	return err
}

// endMetadataReplay finishes the deletions of earlier runs and lets the localreplicas.Manager
// create replicas. The View must include everything that was committed before this run started.
func (n *Node) endMetadataReplay() error {
	groups, _, err := n.storedGroups()
	if err != nil {
		return err
	}

	// In this order, a topic that is deleted meanwhile is in view or in closing. Its files are then
	// not removed under an open replica.
	view := n.Topics()
	closing := n.localReplicas.EndReplay()
	n.removal.FinishEarlier(groups, view, closing)
	return nil
}
