package metadata

import (
	"fmt"

	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// RestoredNode is the only node of a restored cluster.
const RestoredNode = 1

// Restored returns the state of a new cluster at VersionMax whose only node has the given disk and
// all of s's partitions. It keeps the topics, the deletions and the cluster-wide settings, and skips
// the next skipBlocks producer ID blocks, which the old cluster may have issued since. Each
// partition's replication factor becomes its Placement.Goal.
func (s *State) Restored(cluster, disk ID, skipBlocks uint32) (*State, error) {
	if uint64(s.view.nextBlock)+uint64(skipBlocks) >= ProducerIDBlockMax {
		return nil, ErrProducerIDBlocksExhausted
	}
	var b snapshot
	if err := decodeStrictly(s.AppendTo(nil), &b); err != nil {
		return nil, fmt.Errorf("copy cluster metadata: %w", err)
	}
	block := s.view.nextBlock + skipBlocks
	b.Cluster, b.NextProducerIDBlock = cluster, block+1
	// A replica needs a registered node. The node registers its own address before it serves clients.
	b.Nodes = []snapshotNode{{ID: RestoredNode, Host: "localhost", Port: 9092, Nonce: disk, ProducerIDBlock: block}}
	b.snapshotMembership = snapshotMembership{
		Version: VersionMax, NextIncarnation: FirstIncarnation + 1,
		Members: []Node{{ID: RestoredNode, Disk: disk, Admitted: FirstIncarnation, State: NodeActive}},
		Quorum:  new(initialPlacement([]seglog.ReplicaID{ReplicaID(RestoredNode, FirstIncarnation)})),
	}
	if len(s.view.skips) > 0 { // the Raft groups that a forced recovery skipped are not deleted ones
		b.Skips, b.NextIncarnation = s.view.skips, s.view.nextIncarnation
	}
	b.Settings = nil
	if len(s.view.Settings(AllNodes)) > 0 {
		b.Settings = map[int32]Settings{AllNodes: s.view.Settings(AllNodes)}
	}
	for _, t := range b.Topics {
		for i, p := range t.Partitions {
			t.Partitions[i] = p.restored()
		}
	}
	restored, err := b.state()
	if err == nil {
		restored.skipSettingsRevisions() // the backup read the logs after the metadata
	}
	return restored, err
}

// restored returns the partition with one replica on the RestoredNode.
func (p snapshotPartition) restored() snapshotPartition {
	// The old cluster may itself have been restored, and not have grown back yet.
	old := Partition{Replicas: p.Replicas, placement: p.Placement}
	factor := max(old.ReplicationFactor(), old.GrowsTo())

	single := Partition{Replicas: []int32{RestoredNode}}.withGoal(factor)
	return snapshotPartition{Group: p.Group, Replicas: single.Replicas, Placement: single.placement}
}

// WithClusterID returns the body of a snapshot with another cluster ID.
func WithClusterID(body []byte, cluster ID) ([]byte, error) {
	s, err := Parse(body)
	if err != nil {
		return nil, err
	}
	s.view.cluster = cluster
	return s.AppendTo(nil), nil
}
