package node

import (
	"context"
	"fmt"
	"io"
	"slices"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
)

// A partition that is created on a node whose disk is lost has a vacant voter: a replica that has
// never run, but is a voter of the initial snapshot. If a recovery let the partition go on without
// such replicas and kept their IDs, they would start from that snapshot on their nodes' next disks,
// and could elect an empty log among themselves. So a recovery first gives them new IDs.

// withVacantVoters returns the nodes that have a vacant voter.
func withVacantVoters(view *metadata.View) (nodes []metadata.Node) {
	for _, node := range view.Nodes() {
		isVoter := func(p metadata.Partition) bool {
			placement := p.Placement()
			replica, _ := placement.On(node.ID)
			return slices.Contains(placement.Initial, replica)
		}
		if node.Loss != "" && slices.ContainsFunc(view.All(), func(t *metadata.Topic) bool { return slices.ContainsFunc(t.Partitions, isVoter) }) {
			nodes = append(nodes, node)
		}
	}
	return nodes
}

// retireVacantVoters gives the vacant voters new IDs, and leaves their nodes in DiskRecovering.
// RetireDisks skips a node without a disk, and every release must apply it alike, so each node gets
// a disk that does not exist first. An interruption leaves the node vacant or down.
func (n *Node) retireVacantVoters(ctx context.Context) error {
	for _, node := range withVacantVoters(n.Topics()) {
		admit := &metadata.ReplaceDisk{Node: node.ID, Old: node.Disk, Address: node.Address}
		if _, err := io.ReadFull(n.env.Random, admit.New[:]); err != nil {
			return fmt.Errorf("generate disk ID: %w", err)
		}
		only := []int32{node.ID}
		for _, command := range []metadata.Command{&metadata.Force{Finished: only}, admit, &metadata.RetireDisks{Nodes: only}} {
			if err := n.client.Execute(ctx, command); err != nil {
				return err
			}
		}
	}
	return nil
}
