package node

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
)

// poll holds the clocks and settings of the nodes at one moment, under confirmed metadata. Nothing
// expires by one node's clock or settings: a majority must agree.
type poll struct {
	view   *metadata.View
	self   int32
	voters map[int32]voter // the nodes that responded, and this one
	// legacy are the nodes that run the first release. They cannot vote and are not counted, since
	// retention must go on during an upgrade.
	legacy []int32
}

// voter is a node's wall clock and its effective broker settings.
type voter struct {
	now      time.Time
	settings settings.Values
}

// takePoll asks all peers, waiting up to statusTimeout, and then confirms the metadata. In this
// order, the settings were still in force at the times that the clocks show.
func (n *Node) takePoll(ctx context.Context) (*poll, error) {
	p := &poll{self: n.NodeID(), voters: map[int32]voter{n.NodeID(): {n.env.Clock.Now(), n.cfg.Settings}}}
	var mu sync.Mutex
	var calls sync.WaitGroup
	for _, other := range n.peerList() {
		calls.Go(func() {
			status, err := n.fetchStatus(ctx, other.ID, 0)
			mu.Lock()
			defer mu.Unlock()
			switch {
			case err != nil:
			case status.legacy:
				p.legacy = append(p.legacy, int32(other.ID))
			default:
				p.voters[int32(other.ID)] = voter{time.UnixMilli(status.Clock), n.cfg.Settings.With(status.Settings)}
			}
		})
	}
	calls.Wait()
	if err := n.Refresh(ctx); err != nil {
		return nil, err
	}
	p.view = n.Topics()
	for node, v := range p.voters {
		p.voters[node] = voter{v.now, effectiveSettings(v.settings, p.view, node)}
	}
	return p, nil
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

// agree returns the highest value that this node and a majority of nodes vote for or exceed. ok is
// false if fewer than a majority responded.
func agree[T ~int64](p *poll, nodes []int32, vote func(voter) T) (agreed T, ok bool) {
	electorate := 0
	var votes []T
	for _, node := range nodes {
		if !slices.Contains(p.legacy, node) {
			electorate++
		}
		if v, responded := p.voters[node]; responded {
			votes = append(votes, vote(v))
		}
	}
	majority := electorate/2 + 1
	if len(votes) < majority {
		return 0, false
	}
	slices.Sort(votes)
	return min(votes[len(votes)-majority], vote(p.voters[p.self])), true
}
