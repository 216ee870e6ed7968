package node

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	"github.com/oncemq/oncemq/internal/base/workqueue"
	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/placer"
	"github.com/oncemq/oncemq/internal/cluster/reconciler"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// A replica of a live topic leaves this node in one of two ways. With a tombstone in the metadata,
// its files are deleted. If it is rebuilt, they are set aside until it has one, or until its
// successor needs their space. The state file keeps the replica's ID either way, for as long as the
// topic exists, so no start opens or creates that replica again, however old its metadata is.

// asideFormat names the directory of a replica that is set aside, by Raft group and incarnation.
const asideFormat = "%016x.aside-%d"

// errUnknownReplica means that the metadata neither wants a local replica nor has given it up.
var errUnknownReplica = errors.New("the metadata does not know the local replica")

// retireFiles disposes of the files of a slot's closed replica, unless its ID is next. next is 0 if
// the node is to have none.
func (n *Node) retireFiles(slot placer.Slot, next seglog.ReplicaID) error {
	recorded, _ := n.dir.State.Group(slot.Group())
	cfg := n.dir.GroupConfig(slot.Group(), slot.Topic().ID, slot.Index())
	switch {
	case recorded.Live && recorded.Replica != next:
		return n.retire(slot.ID(), cfg)
	case !recorded.Live && next == 0: // a crash may have interrupted its creation
		return raftlog.DeleteGroups(n.running, []raftlog.Config{cfg})[0]
	}
	return nil
}

// retire deletes a closed replica or sets it aside, as the metadata says.
func (n *Node) retire(id metadata.PartitionID, cfg raftlog.Config) error {
	view, err := n.announcedView()
	if err != nil {
		return err
	}
	topic, exists := view.ByID(id.Topic)
	if !exists {
		return placer.ErrTopicDeleted
	}
	replica, logger := cfg.Identity.Replica, n.events.With("topic", topic.Name, "partition", id.Partition)
	switch reconciler.FateOf(view, id, replica) {
	case reconciler.Delete:
		if err = raftlog.DeleteGroups(n.running, []raftlog.Config{cfg})[0]; err == nil {
			n.moves.removed.Add(1)
			logger.Info("deleted replica that has left its partition")
		} else if datadir.IsDiskFull(err) {
			_ = n.shedIndexes(cfg.Identity.Group) // the retry reports a bad directory
		}
	case reconciler.SetAside:
		dir := filepath.Join(n.dir.GroupsDir(), fmt.Sprintf(asideFormat, uint64(cfg.Identity.Group), metadata.IncarnationOf(replica)))
		err = raftlog.SetAside(cfg, dir)
		n.moves.hasAside.Store(true)
		if err == nil {
			n.moves.rebuilt.Add(1)
			logger.Info("set replica aside until it is rebuilt", "dir", dir)
		}
	default:
		return fmt.Errorf("%w: %w in %s; not removing it", datadir.ErrCorrupt, errUnknownReplica, cfg.Dir)
	}
	workqueue.Signal(n.moves.sweep)
	return err
}

// parseAside returns the Raft group and incarnation in the name of a directory that was set aside.
func parseAside(name string) (group seglog.GroupID, incarnation uint32, ok bool) {
	_, err := fmt.Sscanf(name, asideFormat, &group, &incarnation)
	return group, incarnation, err == nil && name == fmt.Sprintf(asideFormat, uint64(group), incarnation)
}

// runSweeps removes the files that were set aside as their tombstones arrive, until the node is
// closed.
func (n *Node) runSweeps() {
	workqueue.Repeat(n.running, retryInterval, n.moves.sweep, func() {
		if !n.moves.hasAside.Load() {
			return
		}
		if err := n.sweepAside(); err != nil && n.running.Err() == nil {
			n.moves.hasAside.Store(true)
			n.events.Warn("failed to remove files of a rebuilt replica; retrying", "error", err)
		}
	})
}

func (n *Node) sweepAside() error {
	n.moves.hasAside.Store(false)
	names, err := n.env.FS.List(n.dir.GroupsDir())
	if err != nil {
		return err
	}
	names = slices.DeleteFunc(names, func(name string) bool { _, _, ok := parseAside(name); return !ok })
	if len(names) == 0 {
		return nil
	}
	n.moves.hasAside.Store(true) // before the View is read, so that no tombstone is missed
	view, err := n.announcedView()
	if err != nil {
		return err
	}
	partitions := partitionsByGroup(view)
	var errs []error
	for _, name := range names {
		group, incarnation, _ := parseAside(name)
		replica := metadata.ReplicaID(n.NodeID(), incarnation)
		if recorded, _ := n.dir.State.Group(group); recorded.Live && recorded.Replica == replica && !view.GroupDeleted(uint64(group)) {
			continue // still being set aside
		}

		dir := filepath.Join(n.dir.GroupsDir(), name)
		switch id, live := partitions[group]; {
		case live && view.Tombstoned(id, replica) || view.GroupDeleted(uint64(group)):
			errs = append(errs, raftlog.RemoveAside(n.env.FS, dir))
		case live && n.moves.copies.Waiting()[group] > 0 && n.mayDropEarly(id, replica):
			n.events.Warn("deleting the old files of a rebuilt replica to make room; the other replicas are verified", "dir", dir)
			errs = append(errs, raftlog.RemoveAside(n.env.FS, dir))
		}
	}
	return errors.Join(errs...)
}

// mayDropEarly reports whether the files of a lost replica may be deleted before its successor votes,
// and starts the verification that this needs. Those files never serve again, but could be an
// operator's last resort. So a majority of the voters must have read back all their own files without
// a fault.
func (n *Node) mayDropEarly(id metadata.PartitionID, lost seglog.ReplicaID) bool {
	p, _ := n.Topics().Placement(id)
	others := slices.DeleteFunc(slices.Clone(p.Voters), func(r seglog.ReplicaID) bool {
		return slices.Contains(p.Lost, r) || !n.Up(r.Node())
	})
	majority := len(p.Voters)/2 + 1
	if !slices.Contains(p.Lost, lost) || len(others) < majority {
		return false
	}

	// After a recovery, the majority is a single replica. The files then stay unless the new copy can
	// take their place.
	if len(others) == 1 && n.space.CopyRoom() < 0 {
		return false
	}

	if len(n.moves.verifier.verifiedAmong(others, id, p.Revision)) < majority {
		return false
	}

	// The confirmation comes last, so that it also covers a change during the verification.
	if n.client.Confirm(n.running) != nil {
		return false
	}
	current, _ := n.Topics().Placement(id)
	return current.Revision == p.Revision && slices.Equal(current.Voters, p.Voters)
}

// partitionsByGroup returns the partition that each Raft group stores.
func partitionsByGroup(view *metadata.View) map[seglog.GroupID]metadata.PartitionID {
	partitions := map[seglog.GroupID]metadata.PartitionID{}
	for _, t := range view.All() {
		for i, p := range t.Partitions {
			partitions[seglog.GroupID(p.Group)] = metadata.PartitionID{Topic: t.ID, Partition: int32(i)}
		}
	}
	return partitions
}
