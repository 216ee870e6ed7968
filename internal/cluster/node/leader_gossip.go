package node

import (
	"encoding/binary"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/base/workqueue"
	"github.com/oncemq/oncemq/internal/cluster/leaders"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/transport"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// The kinds of one-way messages between nodes. Each leadercall.Kind is one too.
const (
	// notifyLeaders carries rows of the leader table, as leaders.GroupRow encodes them. One without
	// rows asks for all of the recipient's.
	notifyLeaders = 1
	// notifyDraining announces that the sender is shutting down and accepts no leadership
	// transfers.
	notifyDraining = 2
	// notifyRaftMessage carries a message of the metadata group through a third node; see
	// peer_relay.go.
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

// Leader returns the newest known leader of a partition, which may not be ready. The node is 0 if
// there is none, or the metadata lacks the partition. It does not block.
func (n *Node) Leader(topic [16]byte, partition int32) (node int32, term batch.Term) {
	t, ok := n.Topics().ByID(topic)
	if !ok || int(partition) >= len(t.Partitions) { // a partition's log can be ahead of the metadata
		return 0, 0
	}
	return n.leaders.Leader(seglog.GroupID(t.Partitions[partition].Group))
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

// When the link between two nodes is down, clients can still reach both. Each therefore sends the
// other its rows of the leader table through a third node, and repeats them since nothing confirms
// their arrival. A link may be down in one direction only. The node that can still send then does
// not notice that its peer drops its rows or replaces them with older ones, so that peer asks for
// all rows again once it is connected.

// gossipRelayInterval is how often the rows are repeated.
const gossipRelayInterval = time.Second

// exchangeRows exchanges rows with the disconnected peers until the node is closed.
func (r *relay) exchangeRows() {
	n := r.node
	workqueue.Repeat(n.running, gossipRelayInterval, nil, func() {
		for _, p := range n.Peers() {
			if via, ok := r.via(p.ID); ok {
				route := binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint32(nil, uint32(n.NodeID())), uint32(p.ID))
				n.sendRows(via, notifyRelayedLeaders, route, n.leaders.LocalRows())
			} else {
				r.endRelayedRows(p.ID)
			}
		}
	})
}

// endRelayedRows asks a peer whose rows were relayed for all of them. While that is not possible,
// because the third node has lost the peer too, its partitions have no known leader.
func (r *relay) endRelayedRows(peer transport.NodeID) {
	senders := &r.rowSenders
	if _, relayed := senders.Load(peer); !relayed {
		return
	}
	if r.node.cluster.transport.Connected(peer) && r.node.cluster.transport.Notify(peer, notifyLeaders, nil) {
		senders.Delete(peer)
	} else if senders.CompareAndSwap(peer, true, false) {
		r.node.leaders.NodeDown(uint32(peer))
	}
}

// receiveRelayedRows applies a notifyRelayedLeaders message, or passes it on if it is for another
// node. Rows that can arrive directly are ignored, since they may have been overtaken.
func (r *relay) receiveRelayedRows(body []byte) {
	n := r.node
	if len(body) < 8 || !n.metadataOpen.Load() {
		return
	}
	sender, target := transport.NodeID(binary.BigEndian.Uint32(body)), transport.NodeID(binary.BigEndian.Uint32(body[4:]))
	if !n.isPeer(sender) {
		return
	}
	if target != transport.NodeID(n.NodeID()) {
		n.cluster.transport.Notify(target, notifyRelayedLeaders, body)
		return
	}
	status, recent := n.peers.recent(sender)
	if _, ok := r.via(sender); ok || recent && !slices.Contains(status.Connected, target) {
		n.receiveRows(uint32(sender), body[8:])
		r.rowSenders.Store(sender, true)
	}
}
