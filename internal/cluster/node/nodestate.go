package node

import (
	"time"

	"github.com/oncemq/oncemq/internal/base/workqueue"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
)

// nodeStateInterval is how often a node looks whether an operator has drained it.
const nodeStateInterval = time.Second

// avoidsLeadership reports whether an operator has drained a node or is decommissioning it.
func (n *Node) avoidsLeadership(node int32) bool {
	member, ok := n.Topics().Node(node)
	return ok && member.State != metadata.NodeActive
}

// followNodeState keeps leadership away from this node while an operator wants that, until the node
// is closed.
func (n *Node) followNodeState() {
	round := 0
	workqueue.Repeat(n.running, nodeStateInterval, nil, func() {
		drained := n.avoidsLeadership(n.NodeID())
		switch was := n.drained.Swap(drained); {
		case drained && !was:
			n.env.Logger.Info("node is drained or decommissioning; transferring leadership")
		case was && !drained:
			n.env.Logger.Info("node is active again; accepting leadership")
			n.announceStatus()
		}
		if drained {
			n.transferAll(n.running, n.drainTransfers(round), drainConcurrency)
			round++
		}
	})
}
