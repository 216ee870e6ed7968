package repair

import (
	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/peercall"
	"github.com/oncemq/oncemq/internal/cluster/transport"
	"github.com/oncemq/oncemq/internal/replication/partition"
)

// Peers reaches the other nodes.
type Peers interface {
	peercall.Caller
	// Peers returns the other nodes, also while the metadata group is not open.
	Peers() []transport.Peer
	// Up reports whether a node is this one, or connected to it.
	Up(node int32) bool
}

// Replicas describes the local replicas of partitions. Its methods do not block.
type Replicas interface {
	// ReplicaID returns the ID of a replica, which may be offline or still opening, or 0.
	ReplicaID(metadata.PartitionID) raftid.Replica
	// Status returns false if there is no replica, or it is not open yet.
	Status(metadata.PartitionID) (partition.Status, bool)
}
