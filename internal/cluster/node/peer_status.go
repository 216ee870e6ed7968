package node

import (
	"cmp"
	"context"
	"encoding/binary"
	"encoding/json"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/base/monotonic"
	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/peercall"
	"github.com/oncemq/oncemq/internal/cluster/peers"
	"github.com/oncemq/oncemq/internal/cluster/transport"
)

func (n *Node) serveStatus(ctx context.Context, body []byte) ([]byte, error) {
	if len(body) < 8 {
		return nil, peercall.ErrMalformed
	}
	ctx, cancel := context.WithTimeout(ctx, peers.StatusInterval)
	defer cancel()
	// the report shows how far it got
	_ = n.metadata.WaitApplied(ctx, raftid.Index(binary.BigEndian.Uint64(body)))

	report := peers.Report{
		Applied:       n.metadata.Applied(),
		Clock:         n.env.Clock.Now().UnixMilli(),
		Settings:      n.staticSettings().Expiry(),
		PartitionsMax: n.cfg.PartitionsMax,
		SlowStart:     !n.ready.Load() && monotonic.Since(n.cluster.started) > slowStart,
		ReadsHung:     n.reads.failing.Load() || n.reads.probation.Load(),
		DiskFull:      n.DiskFull(),
	}
	for _, p := range n.Peers() {
		if n.cluster.transport.Connected(p.ID) {
			report.Connected = append(report.Connected, p.ID)
		}
	}
	return json.Marshal(report)
}

// Reachable reports whether this node or one of its peers is connected to a node.
func (n *Node) Reachable(node int32) bool {
	if n.Up(node) || !n.cluster.multiNode() {
		return n.Up(node)
	}
	_, relayed := n.relay.Via(transport.NodeID(node))
	return relayed
}

// RunningNodes returns this node, its connected peers and theirs. It asks each peer anew.
func (n *Node) RunningNodes(ctx context.Context) (map[int32]bool, error) {
	nodes := n.Peers()
	statuses, errs := make([]peers.Status, len(nodes)), make([]error, len(nodes))
	running := map[int32]bool{n.NodeID(): true}
	var calls sync.WaitGroup
	for i, node := range nodes {
		if n.Up(int32(node.ID)) {
			running[int32(node.ID)] = true
			calls.Go(func() { statuses[i], errs[i] = n.peers.Fetch(ctx, node.ID, 0) })
		}
	}
	calls.Wait()
	for _, status := range statuses {
		for _, node := range status.Connected {
			running[int32(node)] = true
		}
	}
	return running, cmp.Or(errs...)
}

// Up reports whether a node is this one or is connected to it.
func (n *Node) Up(node int32) bool {
	return node == n.NodeID() || n.cluster.multiNode() && n.cluster.transport.Connected(transport.NodeID(node))
}

// Available reports whether a node is Up and serves clients, or is expected to at any moment.
func (n *Node) Available(node int32) bool {
	if !n.Up(node) {
		return false
	}
	status, recent := n.peers.Recent(transport.NodeID(node))
	return !recent || !status.SlowStart
}

// diskFullOn reports whether a node's disk is known to be below its low-water mark.
func (n *Node) diskFullOn(node int32) bool {
	if node == n.NodeID() {
		return n.DiskFull()
	}

	status, recent := n.peers.Recent(transport.NodeID(node))
	return recent && status.DiskFull
}

// announceStatus makes the peers read this node's status at once, and then return the leaderships
// that it prefers.
func (n *Node) announceStatus() {
	for _, p := range n.Peers() {
		n.cluster.transport.Notify(p.ID, peercall.NotifyStatusChanged, nil)
	}
}

// ClusterTime is peers.Statuses.ClusterTime.
func (n *Node) ClusterTime() time.Time { return n.peers.ClusterTime() }
