package node

import (
	"cmp"
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/base/monotonic"
	"github.com/oncemq/oncemq/internal/base/workqueue"
	"github.com/oncemq/oncemq/internal/cluster/peercall"
	"github.com/oncemq/oncemq/internal/cluster/transport"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

const (
	// statusInterval is how often each peer is asked for its status, and how long a peer waits for
	// the requested metadata index before it responds anyway.
	statusInterval = time.Second
	// statusTimeout is the timeout of a peercall.Status.
	statusTimeout = 2 * time.Second
	// statusAgeMax is how long a status is used after it was received.
	statusAgeMax = 10 * time.Second
)

// statusReport is the response to a peercall.Status. Unknown fields are ignored, so versions can
// mix.
type statusReport struct {
	// Applied is the last metadata entry that the node has applied.
	Applied seglog.Index `json:"applied"`
	// Clock is the node's wall clock in milliseconds since 1970.
	Clock int64 `json:"clock"`
	// Settings are the node's static settings.Values.Expiry.
	Settings map[string]string `json:"settings"`
	// Connected are the peers that the node can send to.
	Connected []transport.NodeID `json:"connected"`
	// PartitionsMax is the node's Config.PartitionsMax.
	PartitionsMax int `json:"partitions_max"`
	// SlowStart is set if the node has been starting for longer than slowStart.
	SlowStart bool `json:"slow_start"`
	// ReadsHung is set from a hung read until the end of the node's probation.
	ReadsHung bool `json:"reads_hung,omitempty"`
	// DiskFull is Node.DiskFull.
	DiskFull bool `json:"disk_full,omitempty"`
}

// peerStatus is the latest response of a peer.
type peerStatus struct {
	statusReport
	received time.Time // by the monotonic clock; zero if there was no response yet
}

// clock estimates the peer's wall clock now. A step of the local wall clock does not affect it.
func (s peerStatus) clock() time.Time {
	return time.UnixMilli(s.Clock).Add(monotonic.Since(s.received))
}

// peerStatuses holds the latest status of every peer.
type peerStatuses struct {
	node *Node

	peersChanged chan struct{} // triggers watchPeers; capacity 1

	mu sync.Mutex
	// wakers has the trigger of each peer's watchPeer, which is closed when the peer leaves.
	wakers  map[transport.NodeID]chan struct{}
	latest  map[transport.NodeID]peerStatus
	awaited seglog.Index  // the highest index that behind was asked for
	changed chan struct{} // closed at the next response or change of peers; nil if nobody waits
}

func (p *peerStatuses) init() {
	p.peersChanged = make(chan struct{}, 1)
	p.wakers, p.latest = make(map[transport.NodeID]chan struct{}), make(map[transport.NodeID]peerStatus)
}

// setPeers replaces the set of peers.
func (p *peerStatuses) setPeers(peers []transport.Peer) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for node, waker := range p.wakers {
		if !containsPeer(peers, node) {
			close(waker)
			delete(p.wakers, node)
			delete(p.latest, node)
		}
	}
	for _, other := range peers {
		if p.wakers[other.ID] == nil {
			p.wakers[other.ID] = make(chan struct{}, 1)
			workqueue.Signal(p.wakers[other.ID]) // it may be connected already
		}
	}
	p.notify()
	workqueue.Signal(p.peersChanged)
}

// wake triggers an immediate status request to a peer.
func (p *peerStatuses) wake(node transport.NodeID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	workqueue.Signal(p.wakers[node])
}

func (p *peerStatuses) record(node transport.NodeID, status peerStatus) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.wakers[node] != nil {
		p.latest[node] = status
	}
	p.notify()
}

// notify wakes the callers of behind. p.mu must be held.
func (p *peerStatuses) notify() {
	if p.changed != nil {
		close(p.changed)
		p.changed = nil
	}
}

// recent returns a peer's report; ok is false if there is none that is recent.
func (p *peerStatuses) recent(node transport.NodeID) (status peerStatus, ok bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	status = p.latest[node]
	return status, monotonic.Since(status.received) <= statusAgeMax
}

// behind returns the peers that are not known to have applied a metadata index. It triggers status
// requests to them, and returns a channel that is closed at the next response.
func (p *peerStatuses) behind(index seglog.Index) (nodes []transport.NodeID, changed <-chan struct{}) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for node, waker := range p.wakers {
		if p.latest[node].Applied >= index {
			continue
		}
		nodes = append(nodes, node)
		if index > p.awaited {
			workqueue.Signal(waker)
		}
	}
	p.awaited = max(p.awaited, index)
	if p.changed == nil {
		p.changed = make(chan struct{})
	}
	return nodes, p.changed
}

func (p *peerStatuses) awaitedIndex() seglog.Index {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.awaited
}

// watchPeers runs a watchPeer for each peer until the node is closed.
func (p *peerStatuses) watchPeers() {
	var watched map[transport.NodeID]chan struct{}
	for {
		select {
		case <-p.node.running.Done():
			return
		case <-p.peersChanged:
		}
		p.mu.Lock()
		wakers := maps.Clone(p.wakers)
		p.mu.Unlock()
		for node, waker := range wakers {
			if watched[node] != waker {
				p.node.tasks.Go(func() { p.watchPeer(node, waker) })
			}
		}
		watched = wakers
	}
}

// watchPeer asks a peer for its status, and logs how it differs, until waker or the node is closed.
func (p *peerStatuses) watchPeer(node transport.NodeID, waker <-chan struct{}) {
	ticker := time.NewTicker(statusInterval)
	defer ticker.Stop()
	var logged Drift
	for {
		select {
		case <-p.node.running.Done():
			return
		case <-ticker.C:
		case _, listed := <-waker:
			if !listed {
				return
			}
		}
		p.node.followFinalizedPeer(node)
		status, err := p.fetchStatus(p.node.running, node, p.awaitedIndex())
		if err != nil {
			continue
		}
		p.record(node, status)
		logged = p.logDifferences(logged, node, status)
	}
}

// fetchStatus calls a peer, which first waits up to statusInterval to apply a metadata index.
func (p *peerStatuses) fetchStatus(ctx context.Context, node transport.NodeID, index seglog.Index) (peerStatus, error) {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	reply, err := p.node.cluster.transport.Call(ctx, node, peercall.Status, binary.BigEndian.AppendUint64(nil, uint64(index)))
	status := peerStatus{received: monotonic.Now()}
	if err == nil {
		err = json.Unmarshal(reply, &status.statusReport)
	}
	if err != nil {
		return peerStatus{}, fmt.Errorf("status of node %d: %w", node, err)
	}
	return status, nil
}

func (n *Node) serveStatus(ctx context.Context, body []byte) ([]byte, error) {
	if len(body) < 8 {
		return nil, peercall.ErrMalformed
	}
	ctx, cancel := context.WithTimeout(ctx, statusInterval)
	defer cancel()
	// the report shows how far it got
	_ = n.metadata.WaitApplied(ctx, seglog.Index(binary.BigEndian.Uint64(body)))
	report := statusReport{Applied: n.metadata.Applied(), Clock: n.env.Clock.Now().UnixMilli(), Settings: n.cfg.Settings.Expiry()}
	report.PartitionsMax, report.SlowStart = n.cfg.PartitionsMax, !n.ready.Load() && monotonic.Since(n.cluster.started) > slowStart
	report.ReadsHung = n.reads.failing.Load() || n.reads.probation.Load()
	report.DiskFull = n.DiskFull()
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
	_, relayed := n.relay.via(transport.NodeID(node))
	return relayed
}

// RunningNodes returns this node, its connected peers and theirs. It asks each peer anew.
func (n *Node) RunningNodes(ctx context.Context) (map[int32]bool, error) {
	nodes := n.Peers()
	statuses, errs := make([]peerStatus, len(nodes)), make([]error, len(nodes))
	running := map[int32]bool{n.NodeID(): true}
	var calls sync.WaitGroup
	for i, node := range nodes {
		if n.Up(int32(node.ID)) {
			running[int32(node.ID)] = true
			calls.Go(func() { statuses[i], errs[i] = n.peers.fetchStatus(ctx, node.ID, 0) })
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
	status, recent := n.peers.recent(transport.NodeID(node))
	return !recent || !status.SlowStart
}

// diskFullOn reports whether a node's disk is known to be below its low-water mark.
func (n *Node) diskFullOn(node int32) bool {
	if node == n.NodeID() {
		return n.DiskFull()
	}

	status, recent := n.peers.recent(transport.NodeID(node))
	return recent && status.DiskFull
}

// announceStatus makes the peers read this node's status at once, and then return the leaderships
// that it prefers.
func (n *Node) announceStatus() {
	for _, p := range n.Peers() {
		n.cluster.transport.Notify(p.ID, notifyStatusChanged, nil)
	}
}

// clockSkewMax is the largest difference between wall clocks that is neither logged nor corrected.
// It is well above the error of the measurement, which is the latency of one response.
const clockSkewMax = 10 * time.Second

// Drift describes how a node's clock and settings differ from this node's.
type Drift struct {
	Node int32
	// ClockSkew is how far its wall clock is ahead of this node's.
	ClockSkew time.Duration
	// DifferingSettings are the sorted names of the retention and expiration settings that it was
	// started with and that differ from this node's.
	DifferingSettings []string
}

func (p *peerStatuses) compare(node transport.NodeID, status peerStatus) Drift {
	v := Drift{Node: int32(node), ClockSkew: status.clock().Sub(p.node.env.Clock.Now()).Round(time.Millisecond)}
	own := p.node.cfg.Settings.Expiry()
	for _, name := range slices.Sorted(maps.Keys(own)) {
		if value, known := status.Settings[name]; known && value != own[name] { // older releases report fewer
			v.DifferingSettings = append(v.DifferingSettings, name)
		}
	}
	return v
}

func (n *Node) drift() []Drift {
	all := []Drift{{Node: n.NodeID()}}
	for _, p := range n.Peers() {
		if status, ok := n.peers.recent(p.ID); ok {
			all = append(all, n.peers.compare(p.ID, status))
		}
	}
	return all
}

// logDifferences compares a peer with this node, logs what has changed since the comparison before,
// and returns the new one.
func (p *peerStatuses) logDifferences(before Drift, node transport.NodeID, status peerStatus) Drift {
	now, logger := p.compare(node, status), p.node.env.Logger
	switch was, is := before.ClockSkew.Abs() > clockSkewMax, now.ClockSkew.Abs() > clockSkewMax; {
	case is && !was:
		logger.Warn("wall clock differs from a peer's", "peer", node, "peer_ahead_by", now.ClockSkew)
	case was && !is:
		logger.Info("wall clock matches a peer's again", "peer", node)
	}
	own := p.node.cfg.Settings.Expiry()
	for _, name := range now.DifferingSettings {
		if !slices.Contains(before.DifferingSettings, name) {
			logger.Warn("setting differs from a peer's",
				"peer", node, "setting", name, "value", own[name], "peer_value", status.Settings[name])
		}
	}
	if len(before.DifferingSettings) > 0 && len(now.DifferingSettings) == 0 {
		logger.Info("settings match a peer's again", "peer", node)
	}
	return now
}

// ClusterTime returns this node's wall clock, or the median of the nodes' clocks if that is more
// than 10 s away. Of an even number of clocks the later one counts, so that what is stamped with it
// expires late rather than early. It does not block.
func (n *Node) ClusterTime() time.Time {
	own := n.env.Clock.Now()
	clocks := []int64{own.UnixMilli()}
	for _, p := range n.Peers() {
		if status, ok := n.peers.recent(p.ID); ok {
			clocks = append(clocks, status.clock().UnixMilli())
		}
	}
	slices.Sort(clocks)
	if median := time.UnixMilli(clocks[len(clocks)/2]); median.Sub(own).Abs() > clockSkewMax {
		return median
	}
	return own
}
