package node

import (
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/leaders"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/transport"
)

// The kinds of one-way messages between nodes.
const (
	// notifyLeaders carries rows of the leader table, as leaders.GroupRow encodes them. One without
	// rows asks for all of the recipient's.
	notifyLeaders = 1
	// notifyDraining announces that the sender is shutting down and accepts no leadership
	// transfers.
	notifyDraining = 2
	// notifyRaftMessage carries a message of the metadata group through a third node; see relay.go.
	notifyRaftMessage = 3
	// notifyFaults carries all of the sender's corrupt and offline replicas, as leaders.Faults
	// encodes them.
	notifyFaults = 12
	// notifyStatusChanged announces that the sender's statusReport has changed, and that it may
	// accept leadership again.
	notifyStatusChanged = 4
	// notifyRelayedLeaders is a notifyLeaders through a third node. The sending and the receiving
	// node precede the rows, each as u32.
	notifyRelayedLeaders = 5
)

const (
	// gossipMessageBytes is the approximate maximum size of a notifyLeaders message.
	gossipMessageBytes = 256 << 10
	// gossipInterval is how long changes are batched after a message was sent.
	gossipInterval = 50 * time.Millisecond
)

// Leadership is a node's view of a partition's leader and ISR.
type Leadership = leaders.Leadership

// Leadership returns the leader and ISR of a partition, which must exist in t. It does not block.
func (n *Node) Leadership(t *metadata.Topic, partition int32) Leadership {
	return n.leaders.Leadership(&t.Partitions[partition])
}

// gossip sends this node's leadership changes to its peers until the node is closed. The first
// change is sent at once, and later ones are batched.
func (n *Node) gossip() {
	for {
		select {
		case <-n.running.Done():
			return
		case <-n.leaders.Pending():
		}
		n.sendLeaderUpdates()
		select {
		case <-n.running.Done():
			return
		case <-time.After(gossipInterval):
		}
	}
}

// sendLeaderUpdates sends the unsent rows to each connected peer. A disconnected peer gets a full
// sync when it reconnects.
func (n *Node) sendLeaderUpdates() {
	changes, needFullSync := n.leaders.TakeUnsent()
	for _, p := range n.Peers() {
		node := uint32(p.ID)
		if !n.cluster.transport.Connected(p.ID) {
			continue
		}
		rows := changes
		if needFullSync[node] {
			rows = n.leaders.LocalRows()
		}
		if !n.sendRows(p.ID, notifyLeaders, nil, rows) {
			n.leaders.RequestFullSync(node)
		}
	}
}

// sendRows sends rows in messages that start with prefix, and reports whether the peer's send queue
// accepted all of them.
func (n *Node) sendRows(to transport.NodeID, kind uint8, prefix []byte, rows []leaders.GroupRow) bool {
	for len(rows) > 0 {
		body := slices.Clone(prefix)
		for len(rows) > 0 && len(body) < gossipMessageBytes {
			body = rows[0].AppendTo(body)
			rows = rows[1:]
		}
		if !n.cluster.transport.Notify(to, kind, body) {
			return false
		}
	}
	return true
}

// receiveRows applies a peer's notifyLeaders message. A malformed message is dropped as a whole.
func (n *Node) receiveRows(from uint32, body []byte) {
	if len(body) == 0 {
		n.leaders.RequestFullSync(from)
		return
	}
	rows, err := leaders.ParseRows(from, body)
	if err != nil {
		n.env.Logger.Warn("ignoring leadership update in an unknown format", "peer", from, "error", err)
		return
	}
	n.leaders.ApplyRemote(from, rows)
}
