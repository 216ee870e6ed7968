package node

import (
	"encoding/binary"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/base/workqueue"
	"github.com/oncemq/oncemq/internal/cluster/transport"
)

// When the link between two nodes is down, clients can still reach both. Each therefore sends the
// other its rows of the leader table through a third node, and repeats them since nothing confirms
// their arrival. A link may be down in one direction only. The node that can still send then does not
// notice that its peer drops its rows or replaces them with older ones, so that peer asks for all
// rows again once it is connected.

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
