package node

import (
	"fmt"
	"slices"

	"github.com/oncemq/oncemq/internal/cluster/leaders"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// The status, rebuilds, recovery and accept-loss take their advice from this file, so that none of
// them names a command that would refuse.

// acceptLossAdvice names the command for a corrupt replica that is, or is to be, the only member.
func acceptLossAdvice(topic string, partition, node int32) string {
	return fmt.Sprintf("stop node %d and run `oncemq accept-loss DIR %s/%d`", node, topic, partition)
}

// keepAdvice names the command that makes a replica the only member.
func keepAdvice(topic string, partition, node int32) string {
	return fmt.Sprintf("go on with the replica on node %d alone: `oncemq cluster recover --keep %s/%d=%[1]d --execute` "+
		"(read its plan first, without --execute)", node, topic, partition)
}

// adviseOnCorrupt returns the advice for a partition that has only a corrupt replica to go on with.
func adviseOnCorrupt(t *metadata.Topic, partition, node int32) string {
	if p := t.Partitions[partition].Placement(); slices.Equal(metadata.NodesOf(p.Voters), []int32{node}) && len(p.Learners) == 0 {
		return acceptLossAdvice(t.Name, partition, node)
	}
	return keepAdvice(t.Name, partition, node)
}

// remedy returns what an operator can do if patching does not repair a partition, by the leader
// table. It returns "" if the partition needs no operator, or if corruption is not the only cause.
func (n *Node) remedy(t *metadata.Topic, partition int32) string {
	p := t.Partitions[partition].Placement()
	var intact, corrupt []int32
	for _, voter := range p.Voters {
		node := metadata.NodeOf(voter)
		switch fault := n.leaders.Fault(uint32(node), seglog.GroupID(t.Partitions[partition].Group)); {
		case slices.Contains(p.Lost, voter):
		case fault.Intact():
			intact = append(intact, node)
		case fault == leaders.Offline: // for another cause, such as a full disk, so it may return intact
			return ""
		default:
			corrupt = append(corrupt, node)
		}
	}
	l := n.Leadership(t, partition)
	switch {
	case len(corrupt) == 0:
		return ""
	case len(intact) == 0:
		return adviseOnCorrupt(t, partition, fittest(corrupt, l, n.Up))
	case len(intact) <= len(p.Voters)/2 && !slices.ContainsFunc(intact, n.Up):
		return fmt.Sprintf("start %s, or run `oncemq cluster recover` with --lost for a disk that is gone", nameNodes(intact))
	case len(intact) <= len(p.Voters)/2:
		return keepAdvice(t.Name, partition, fittest(intact, l, n.Up))
	case p.Pinned && p.Previous != nil:
		return "cancel the move with `kafka-reassign-partitions --cancel`, so that the replica can be rebuilt"
	}
	return ""
}

// fittest returns the first of the nodes whose replicas are most likely to have all records.
func fittest(nodes []int32, l Leadership, up func(int32) bool) int32 {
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

// adviseOnReplicated says what to do instead of accept-loss on a stopped node that does not hold the
// only replica of a partition. Such a node cannot tell which of several others is in sync.
func (n *Node) adviseOnReplicated(t *metadata.Topic, partition int32) string {
	others := slices.DeleteFunc(metadata.NodesOf(t.Partitions[partition].Placement().Voters), func(node int32) bool { return node == n.NodeID() })
	advice := "run the command that it names"
	switch len(others) {
	case 0:
		advice = keepAdvice(t.Name, partition, n.NodeID())
	case 1:
		advice = keepAdvice(t.Name, partition, others[0])
	}
	return "leave it unchanged and start the node: it repairs the replica from the others if it can; if `oncemq cluster status` " +
		"keeps listing the partition, " + advice
}
