package node

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/replication/partition"
)

// poll holds the clocks and settings of the nodes at one moment, under confirmed metadata. Data
// expires only by the clocks of a majority and by the settings of every node. A majority can
// outvote a wrong clock, but it cannot tell which of two settings was meant: nodes that were
// started without a setting would outvote the one that was told to keep everything.
//
// For example, three nodes have a retention of 1, 1 and 7 days, and the leader's clock is a year
// ahead. The time that counts is the later of the two other clocks, and the retention is 7 days,
// even while the node with that setting is down.
type poll struct {
	view   *metadata.View
	self   int32
	voters map[int32]voter // the nodes that responded, and this one
	// settings are the distinct effective broker settings of all nodes, this node's first, each
	// also with the inherited settings in place of its defaults. A node that did not respond counts
	// with the static settings of its last start.
	settings []settings.Values
	// sources names for each of the settings who has them, for the log.
	sources []string
}

// voter is a node's wall clock and its static settings.Values.Expiry.
type voter struct {
	now    time.Time
	static map[string]string
}

// takePoll asks all peers, waiting up to statusTimeout, and then confirms the metadata. In this
// order, the settings were still in force at the times that the clocks show.
func (n *Node) takePoll(ctx context.Context) (*poll, error) {
	p := &poll{self: n.NodeID(), voters: map[int32]voter{n.NodeID(): {now: n.env.Clock.Now()}}}
	var mu sync.Mutex
	var calls sync.WaitGroup
	for _, other := range n.Peers() {
		calls.Go(func() {
			status, err := n.peers.Fetch(ctx, other.ID, 0)
			mu.Lock()
			defer mu.Unlock()
			if err == nil {
				p.voters[int32(other.ID)] = voter{time.UnixMilli(status.Clock), status.Settings}
			}
		})
	}
	calls.Wait()
	if err := n.client.Confirm(ctx); err != nil {
		return nil, err
	}
	p.view = n.Topics()
	p.addSettings(p.self, n.cfg.Settings)
	for _, other := range n.Peers() {
		node := int32(other.ID)
		v, responded := p.voters[node]
		if !responded {
			v.static = settings.NotedExpiry(p.view.Settings(node))
		}
		p.addSettings(node, n.cfg.Settings.With(v.static))
	}
	return p, nil
}

// addSettings counts a node that was started with these settings.
func (p *poll) addSettings(node int32, static settings.Values) {
	add := func(static settings.Values, source string) {
		if s := effectiveSettings(static, p.view, node); !slices.Contains(p.settings, s) {
			p.settings, p.sources = append(p.settings, s), append(p.sources, source)
		}
	}
	add(static, fmt.Sprintf("node %d", node))
	add(static.Inheriting(settings.NotedExpiry(p.view.Settings(metadata.AllNodes))), "former nodes")
}

// eachNode returns a value for each of the distinct settings of the nodes, and so at least one.
func eachNode[T any](p *poll, value func(settings.Values) T) (values []T) {
	for _, v := range p.settings {
		values = append(values, value(v))
	}
	return values
}

// eachNodeFor is eachNode for the settings of a topic's replicas.
func eachNodeFor[T any](p *poll, topic *metadata.Topic, value func(*partition.Settings) T) []T {
	return eachNode(p, func(v settings.Values) T { return value(partitionSettings(topicSettings(v, topic))) })
}

// now returns the latest time that the clocks of this node and of a majority of nodes have reached.
// ok is false if fewer than a majority responded.
func (p *poll) now(nodes []int32) (_ time.Time, ok bool) {
	var clocks []int64
	for _, node := range nodes {
		if v, responded := p.voters[node]; responded {
			clocks = append(clocks, v.now.UnixMilli())
		}
	}
	majority := len(nodes)/2 + 1
	if len(clocks) < majority {
		return time.Time{}, false
	}
	slices.Sort(clocks)
	return time.UnixMilli(min(clocks[len(clocks)-majority], p.voters[p.self].now.UnixMilli())), true
}

// electorate returns the nodes that decide for the whole cluster: the metadata group's voters, of
// which a majority is up, and the other nodes that responded. A node that is down and does not vote
// thus holds nothing up, and the only voter of a cluster of two does not decide alone.
func (n *Node) electorate(p *poll) []int32 {
	nodes := n.votingNodes()
	for node := range p.voters {
		if !slices.Contains(nodes, node) {
			nodes = append(nodes, node)
		}
	}
	return nodes
}
