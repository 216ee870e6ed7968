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
	return fmt.Sprintf("go on with the replica on node %d alone: `oncemq cluster recover --keep %s/%d=%[1]d --execute`", node, topic, partition)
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
	switch {
	case len(corrupt) == 0:
		return ""
	case len(intact) == 0:
		return adviseOnCorrupt(t, partition, corrupt[0])
	case len(intact) <= len(p.Voters)/2:
		return keepAdvice(t.Name, partition, intact[0])
	case p.Pinned && p.Previous != nil:
		return "cancel the move with `kafka-reassign-partitions --cancel`, so that the replica can be rebuilt"
	}
	return ""
}

// adviseOnReplicated says what to do instead of accept-loss on a stopped node that does not hold the
// only replica of a partition.
func (n *Node) adviseOnReplicated(t *metadata.Topic, partition int32) string {
	survivor := n.NodeID()
	for _, node := range metadata.NodesOf(t.Partitions[partition].Placement().Voters) {
		if node != n.NodeID() {
			survivor = node
		}
	}
	return "leave it unchanged and start the node: it repairs the replica from the others if it can; if `oncemq cluster status` " +
		"keeps listing the partition, " + keepAdvice(t.Name, partition, survivor)
}
