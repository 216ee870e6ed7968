package node

import "github.com/oncemq/oncemq/internal/storage/seglog"

// nodeOf returns the node that hosts a replica.
func nodeOf(r seglog.ReplicaID) uint32 { return uint32(r >> 32) }

// isLocal reports whether a replica ID belongs to this node, on this disk or an earlier one.
func (n *Node) isLocal(r seglog.ReplicaID) bool { return nodeOf(r) == n.dir.State.Node().Node }

// newestOn returns the highest of the replica IDs that belong to a node, or 0.
func newestOn(replicas []seglog.ReplicaID, node int32) (newest seglog.ReplicaID) {
	for _, r := range replicas {
		if nodeOf(r) == uint32(node) {
			newest = max(newest, r)
		}
	}
	return newest
}
