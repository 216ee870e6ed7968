package node

import "github.com/oncemq/oncemq/internal/storage/seglog"

// isLocal reports whether a replica ID belongs to this node, on this disk or an earlier one.
func (n *Node) isLocal(r seglog.ReplicaID) bool { return r.Node() == n.NodeID() }

// newestOn returns the highest of the replica IDs that belong to a node, or 0.
func newestOn(replicas []seglog.ReplicaID, node int32) (newest seglog.ReplicaID) {
	for _, r := range replicas {
		if r.Node() == node {
			newest = max(newest, r)
		}
	}
	return newest
}
