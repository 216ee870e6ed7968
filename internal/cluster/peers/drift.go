package peers

import (
	"maps"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/transport"
)

// ClockSkewMax is the largest difference between wall clocks that is neither logged nor corrected.
// It is well above the error of the measurement, which is the latency of one response.
const ClockSkewMax = 10 * time.Second

// Drift describes how a node's clock and settings differ from this node's.
type Drift struct {
	Node int32
	// ClockSkew is how far its wall clock is ahead of this node's.
	ClockSkew time.Duration
	// DifferingSettings are the sorted names of the retention and expiration settings that it was
	// started with and that differ from this node's.
	DifferingSettings []string
}

func (p *Statuses) compare(node transport.NodeID, status Status) Drift {
	v := Drift{Node: int32(node), ClockSkew: status.clock().Sub(p.cfg.Now()).Round(time.Millisecond)}

	own := p.cfg.Settings()
	for _, name := range slices.Sorted(maps.Keys(own)) {
		if status.Settings[name] != own[name] {
			v.DifferingSettings = append(v.DifferingSettings, name)
		}
	}
	return v
}

// Drift returns a row for this node, and one for each peer with a recent status.
func (p *Statuses) Drift() []Drift {
	all := []Drift{{Node: p.cfg.Self}}
	for _, peer := range p.cfg.Peers() {
		if status, ok := p.Recent(peer.ID); ok {
			all = append(all, p.compare(peer.ID, status))
		}
	}
	return all
}

// logDifferences compares a peer with this node, logs what has changed since the comparison before,
// and returns the new one.
func (p *Statuses) logDifferences(before Drift, node transport.NodeID, status Status) Drift {
	now := p.compare(node, status)
	switch was, is := before.ClockSkew.Abs() > ClockSkewMax, now.ClockSkew.Abs() > ClockSkewMax; {
	case is && !was:
		p.cfg.Logger.Warn("wall clock differs from a peer's", "peer", node, "peer_ahead_by", now.ClockSkew)
	case was && !is:
		p.cfg.Logger.Info("wall clock matches a peer's again", "peer", node)
	}

	own := p.cfg.Settings()
	for _, name := range now.DifferingSettings {
		if !slices.Contains(before.DifferingSettings, name) {
			p.cfg.Logger.Warn("setting differs from a peer's",
				"peer", node, "setting", name, "value", own[name], "peer_value", status.Settings[name])
		}
	}
	if len(before.DifferingSettings) > 0 && len(now.DifferingSettings) == 0 {
		p.cfg.Logger.Info("settings match a peer's again", "peer", node)
	}
	return now
}

// ClusterTime returns this node's wall clock, or the median of the nodes' clocks if that is more
// than 10 s away. Of an even number of clocks the later one counts, so that what is stamped with it
// expires late rather than early. It does not block.
func (p *Statuses) ClusterTime() time.Time {
	own := p.cfg.Now()
	clocks := []int64{own.UnixMilli()}
	for _, peer := range p.cfg.Peers() {
		if status, ok := p.Recent(peer.ID); ok {
			clocks = append(clocks, status.clock().UnixMilli())
		}
	}

	slices.Sort(clocks)
	if median := time.UnixMilli(clocks[len(clocks)/2]); median.Sub(own).Abs() > ClockSkewMax {
		return median
	}
	return own
}
