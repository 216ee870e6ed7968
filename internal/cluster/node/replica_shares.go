package node

import (
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/replication/sharequeue"
)

// ShareGroups is the node's way to the coordinators and the dead-letter topics of share groups.
type ShareGroups interface {
	// Host returns what the leader of a partition calls. It must not block.
	Host(metadata.PartitionID) sharequeue.Host
}

// shareHost implements partition.Host.Shares.
type shareHost struct {
	served metadata.PartitionID
	groups ShareGroups
}

// Shares implements partition.Host.
func (h *shareHost) Shares() sharequeue.Host { return h.groups.Host(h.served) }
