package node

import (
	"maps"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/transport"
)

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
		if status.Settings[name] != own[name] {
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
