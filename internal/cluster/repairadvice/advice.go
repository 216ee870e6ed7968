// Package repairadvice tells an operator what to do about corruption that the cluster cannot
// repair.
//
// The cluster status, rebuilds, recovery and accept-loss all take their advice from here, so that
// none of them names a command that would refuse to run.
package repairadvice

import (
	"fmt"
	"slices"

	"github.com/oncemq/oncemq/internal/base/humanize"
	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/leadertable"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
)

// ReplaceDisk says how to repair corruption that concerns a whole node.
const ReplaceDisk = "if the other nodes of the cluster are intact, empty the data directory (keep a copy) and run the " +
	"same command: the node is then rebuilt from them"

// RepairFileSystem says what to do about an only replica that has a file on which the disk fails.
const RepairFileSystem = "the disk fails on this file, and its records may be intact: unmount the file system " +
	"and save an image of its device, because a repair can delete the file; then repair it with fsck or xfs_repair, " +
	"and run `oncemq check-data` again"

// AcceptLoss names the command for a corrupt replica that is, or is to be, the only member.
func AcceptLoss(topic string, partition, node int32) string {
	return fmt.Sprintf("stop node %d and run `oncemq accept-loss DIR %s/%d`", node, topic, partition)
}

// Keep names the command that makes a replica the only member.
func Keep(topic string, partition, node int32) string {
	return fmt.Sprintf("go on with the replica on node %d alone: `oncemq cluster recover --keep %s/%d=%[1]d --execute` "+
		"(read its plan first, without --execute)", node, topic, partition)
}

// OnCorrupt returns the advice for a partition that has only a corrupt replica to go on with.
func OnCorrupt(t *metadata.Topic, partition, node int32) string {
	if p := t.Partitions[partition].Placement(); slices.Equal(metadata.NodesOf(p.Voters), []int32{node}) && len(p.Learners) == 0 {
		return AcceptLoss(t.Name, partition, node)
	}
	return Keep(t.Name, partition, node)
}

// ForPartition returns what an operator can do if patching does not repair a partition, by the
// leader table. It returns "" if the partition needs no operator, or if corruption is not the only
// cause.
func ForPartition(t *metadata.Topic, partition int32, table *leadertable.Table, up func(node int32) bool) string {
	p := t.Partitions[partition].Placement()
	var intact, corrupt []int32
	for _, voter := range p.Voters {
		node := voter.Node()
		switch fault := table.Fault(uint32(node), raftid.Group(t.Partitions[partition].Group)); {
		case slices.Contains(p.Lost, voter):
		case fault.Intact():
			intact = append(intact, node)
		case fault == leadertable.Offline: // for another cause, such as a full disk, so it may return intact
			return ""
		default:
			corrupt = append(corrupt, node)
		}
	}
	l := table.Leadership(&t.Partitions[partition])
	switch {
	case len(corrupt) == 0:
		return ""
	case len(intact) == 0:
		return OnCorrupt(t, partition, fittest(corrupt, l, up))
	case len(intact) <= len(p.Voters)/2 && !slices.ContainsFunc(intact, up):
		return fmt.Sprintf("start %s, or run `oncemq cluster recover` with --lost for a disk that is gone", humanize.Nodes(intact))
	case len(intact) <= len(p.Voters)/2:
		return Keep(t.Name, partition, fittest(intact, l, up))
	case p.Pinned && p.Previous != nil:
		return fmt.Sprintf("cancel the move with `oncemq cluster cancel-moves %s`, so that the replica can be rebuilt", t.Name)
	}
	return ""
}

// fittest returns the first of the nodes whose replicas are most likely to have all records.
func fittest(nodes []int32, l leadertable.Leadership, up func(int32) bool) int32 {
	rank := func(node int32) int {
		switch {
		case !up(node):
			return 0
		case slices.Contains(l.Offline, node):
			return 1
		case !slices.Contains(l.InSync, node):
			return 2
		}
		return 3
	}
	return slices.MaxFunc(nodes, func(a, b int32) int { return rank(a) - rank(b) })
}

// OnReplicated says what to do instead of accept-loss on a stopped node that does not hold the
// only replica of a partition. Such a node cannot tell which of several others is in sync.
func OnReplicated(t *metadata.Topic, partition, self int32) string {
	others := slices.DeleteFunc(metadata.NodesOf(t.Partitions[partition].Placement().Voters), func(node int32) bool { return node == self })
	advice := "run the command that it names"
	switch len(others) {
	case 0:
		advice = Keep(t.Name, partition, self)
	case 1:
		advice = Keep(t.Name, partition, others[0])
	}
	return "leave it unchanged and start the node: it repairs the replica from the others if it can; if `oncemq cluster status` " +
		"keeps listing the partition, " + advice
}
