package node

import (
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
)

// rules returns the newest version of the deduplication rules that the cluster version allows.
func (n *Node) rules() uint16 {
	if n.Topics().Version() < metadata.Version2 {
		return dedupe.Rules1
	}
	return dedupe.Rules2
}

// Rules implements partition.Host.
func (h *host) Rules() uint16 { return h.node.rules() }
