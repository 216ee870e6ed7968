package node

import (
	"encoding/binary"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/transport"
)

// When the link between two nodes is down, clients can still reach both. Each therefore sends the
// other its rows of the leader table through a third node, and repeats them since nothing confirms
// their arrival.

// gossipRelayInterval is how often the rows are repeated.
const gossipRelayInterval = time.Second

// relayRows exchanges rows with the disconnected peers until the node is closed.
func (n *Node) relayRows() {
	n.repeat(gossipRelayInterval, nil, func() {
		for _, p := range n.peerList() {
			if via, ok := n.relayFor(p.ID); ok {
				route := binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint32(nil, uint32(n.NodeID())), uint32(p.ID))
				n.sendRows(via, notifyRelayedLeaders, route, n.leaders.LocalRows())
			} else if _, relayed := n.relay.rowSenders.LoadAndDelete(p.ID); relayed && !n.cluster.transport.Connected(p.ID) {
				n.leaders.NodeDown(uint32(p.ID)) // the third node has lost it too
			}
		}
	})
}

// receiveRelayedRows applies a notifyRelayedLeaders message, or passes it on if it is for another
// node. Rows that can arrive directly are ignored, since they may have been overtaken.
func (n *Node) receiveRelayedRows(body []byte) {
	if len(body) < 8 || !n.metadataOpen.Load() {
		return
	}
	sender, target := transport.NodeID(binary.BigEndian.Uint32(body)), transport.NodeID(binary.BigEndian.Uint32(body[4:]))
	if !n.isPeer(sender) {
		return
	}
	if target != transport.NodeID(n.NodeID()) {
		n.cluster.transport.Notify(target, notifyRelayedLeaders, body)
	} else if _, ok := n.relayFor(sender); ok {
		n.receiveRows(uint32(sender), body[8:])
		n.relay.rowSenders.Store(sender, true)
	}
}
