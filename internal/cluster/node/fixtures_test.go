package node_test

import (
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// replicaOn returns the first replica ID of a node.
func replicaOn(node int32) seglog.ReplicaID {
	return metadata.ReplicaID(node, metadata.FirstIncarnation)
}
