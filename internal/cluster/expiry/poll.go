package expiry

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/transport"
)

var errNoMajority = errors.New("fewer than a majority of the nodes responded")

// Vote is a node's response to a poll.
type Vote struct {
	Now    time.Time         // its wall clock
	Static map[string]string // the settings.Values.Expiry that it was started with
}

// Poller asks the nodes for their clocks and settings. All fields are required, and its methods are
// safe for concurrent use.
type Poller struct {
	Self int32
	// Now is this node's wall clock, and Static the settings that it was started with.
	Now    func() time.Time
	Static settings.Values
	// View returns the local metadata.
	View func() *metadata.View
	// Confirm waits until View has all that was committed before the call.
	Confirm func(context.Context) error
	// Voters returns a new slice with the nodes that vote in the metadata group.
	Voters func() []int32
	Peers  func() []transport.Peer
	// Ask gets the vote of a peer, and must have a timeout.
	Ask func(context.Context, transport.NodeID) (Vote, error)
}

// Cutoff returns the time that the clocks of this node and of a majority have reached, and that
// time less the highest age in the settings of any node. A negative age is unlimited. After an error
// nothing may be expired.
func (pl *Poller) Cutoff(
	ctx context.Context, age func(settings.Values) time.Duration,
) (now, cutoff time.Time, _ error) {
	p, err := pl.take(ctx)
	if err != nil {
		return time.Time{}, time.Time{}, err
	}

	now, ok := p.now(pl.electorate(p))
	if !ok {
		return time.Time{}, time.Time{}, errNoMajority
	}

	ages := eachNode(p, age)
	if slices.Min(ages) < 0 {
		return now, now.Add(-math.MaxInt64), nil
	}
	return now, now.Add(-slices.Max(ages)), nil
}

// ProducerExpiration returns the highest producer.id.expiration.ms of any node. If the poll fails,
// it returns a duration that expires no producer.
func (pl *Poller) ProducerExpiration(ctx context.Context) time.Duration {
	p, err := pl.take(ctx)
	if err != nil {
		return math.MaxInt64
	}
	return slices.Max(eachNode(p, func(v settings.Values) time.Duration { return v.ProducerExpiration }))
}

// poll holds the clocks and settings of the nodes at one moment, under confirmed metadata.
type poll struct {
	view  *metadata.View
	self  int32
	votes map[int32]Vote // of the nodes that responded, and this one
	// settings are the distinct effective broker settings of all nodes, this node's first, each
	// also with the inherited settings in place of its defaults.
	settings []settings.Values
	// sources names for each of the settings who has them, for the log.
	sources []string
}

func (pl *Poller) take(ctx context.Context) (*poll, error) {
	// The clocks are read before the metadata is confirmed, so its settings were still in force at
	// the times that the clocks show.
	votes := pl.collectVotes(ctx)
	if err := pl.Confirm(ctx); err != nil {
		return nil, err
	}
	p := &poll{view: pl.View(), self: pl.Self, votes: votes}

	p.addSettings(pl.Self, pl.Static)
	for _, peer := range pl.Peers() {
		node := int32(peer.ID)
		vote, responded := votes[node]
		if !responded {
			// The node counts with the static settings of its last start.
			vote.Static = settings.NotedExpiry(p.view.Settings(node))
		}
		p.addSettings(node, pl.Static.With(vote.Static))
	}
	return p, nil
}

// collectVotes asks all peers at once.
func (pl *Poller) collectVotes(ctx context.Context) map[int32]Vote {
	votes := map[int32]Vote{pl.Self: {Now: pl.Now()}}

	var mu sync.Mutex
	var calls sync.WaitGroup
	for _, peer := range pl.Peers() {
		calls.Go(func() {
			if vote, err := pl.Ask(ctx, peer.ID); err == nil {
				mu.Lock()
				defer mu.Unlock()
				votes[int32(peer.ID)] = vote
			}
		})
	}

	calls.Wait()
	return votes
}

// addSettings counts a node that was started with these settings.
func (p *poll) addSettings(node int32, static settings.Values) {
	add := func(static settings.Values, source string) {
		if s := p.view.EffectiveSettings(static, node); !slices.Contains(p.settings, s) {
			p.settings = append(p.settings, s)
			p.sources = append(p.sources, source)
		}
	}

	add(static, fmt.Sprintf("node %d", node))
	inherited := settings.NotedExpiry(p.view.Settings(metadata.AllNodes))
	add(static.Inheriting(p.view.Version().BrokerDefaults(), inherited), "former nodes")
}

// eachNode returns a value for each of the distinct settings of the nodes, and so at least one.
func eachNode[T any](p *poll, value func(settings.Values) T) (values []T) {
	for _, v := range p.settings {
		values = append(values, value(v))
	}
	return values
}

// now returns the latest time that the clocks of this node and of a majority of nodes have reached.
// ok is false if fewer than a majority responded.
func (p *poll) now(nodes []int32) (_ time.Time, ok bool) {
	var clocks []int64
	for _, node := range nodes {
		if vote, responded := p.votes[node]; responded {
			clocks = append(clocks, vote.Now.UnixMilli())
		}
	}

	majority := len(nodes)/2 + 1
	if len(clocks) < majority {
		return time.Time{}, false
	}

	slices.Sort(clocks)
	reached := clocks[len(clocks)-majority]
	return time.UnixMilli(min(reached, p.votes[p.self].Now.UnixMilli())), true
}

// electorate returns the nodes that decide for the whole cluster: the metadata group's voters, of
// which a majority is up, and the other nodes that responded. A node that is down and does not vote
// thus holds nothing up, and the only voter of a cluster of two does not decide alone.
func (pl *Poller) electorate(p *poll) []int32 {
	nodes := pl.Voters()
	for node := range p.votes {
		if !slices.Contains(nodes, node) {
			nodes = append(nodes, node)
		}
	}
	return nodes
}

// deciders returns the nodes of which a majority must agree on the time by which a partition's
// records expire.
func (pl *Poller) deciders(p *poll, placed *metadata.Partition) []int32 {
	// Replicas would also have the nodes that a move is still waiting for.
	voters := metadata.NodesOf(placed.Placement().Voters)
	if len(voters) == 1 { // its node must not decide alone either
		return pl.electorate(p)
	}
	return voters
}
