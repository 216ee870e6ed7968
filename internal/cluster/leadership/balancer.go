package leadership

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/base/monotonic"
	"github.com/oncemq/oncemq/internal/base/workqueue"
	"github.com/oncemq/oncemq/internal/cluster/peers"
	"github.com/oncemq/oncemq/internal/cluster/transport"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

const (
	// RebalanceDelay is the time from a node's return to the leader balancing that it triggers.
	RebalanceDelay = 5 * time.Second
	// slowFlush is the duration of a flush from which leader balancing is postponed. Each transfer
	// would stop its partition for several queued flushes.
	slowFlush = raftlog.Ticks(3)
	// PostponementsMax is how often it is postponed by RebalanceDelay. The wait is limited because
	// the preferred replica's disk may be the faster one.
	PostponementsMax = 12
	// settleMax limits how long a peer whose connections keep breaking must stay connected.
	settleMax = time.Minute
)

// BalancerConfig has what a Balancer needs from its node. All fields are required.
type BalancerConfig struct {
	Transfers *Transfers
	// Interval is the time between the regular checks.
	Interval time.Duration
	// Draining reports whether this node is shutting down.
	Draining func() bool
	// FlushDelay is raftlog.Flushers.ExpectedDelay.
	FlushDelay func() raftlog.Ticks
	// NameMayBeStale is transport.Transport.NameMayBeStale, and Fetch is peers.Statuses.Fetch.
	NameMayBeStale func(transport.NodeID) bool
	Fetch          func(context.Context, transport.NodeID, seglog.Index) (peers.Status, error)
}

// Balancer returns the leadership of partitions to their preferred replicas.
type Balancer struct {
	cfg BalancerConfig

	woken       chan struct{}
	connections sync.Map // from a peer's transport.NodeID to its peerConnection
}

// peerConnection describes the latest connection to a peer.
type peerConnection struct {
	process uint64
	at      time.Time
	// breaks counts the reconnections to this process since it last stayed connected for settleMax.
	breaks uint
}

// Init prepares the balancer, which is then safe for concurrent use.
func (b *Balancer) Init(cfg BalancerConfig) {
	b.cfg = cfg
	b.woken = make(chan struct{}, 1)
}

// Connected reports that a peer has connected. Calls for one peer must not overlap.
func (b *Balancer) Connected(node transport.NodeID, process uint64) {
	c := peerConnection{process: process, at: monotonic.Now()}
	if last := b.connection(node); last.process == process && monotonic.Since(last.at) < settleMax {
		c.breaks = last.breaks + 1
	}
	b.connections.Store(node, c)
	b.Wake()
}

func (b *Balancer) connection(node transport.NodeID) peerConnection {
	stored, _ := b.connections.Load(node)
	c, _ := stored.(peerConnection)
	return c
}

// settled reports whether the peer has stayed connected long enough to get leadership back. From
// its second break on, each one doubles that time, since it would probably lose its leadership
// again.
func (c peerConnection) settled() bool {
	doublings := min(max(c.breaks, 1)-1, 4)
	return monotonic.Since(c.at) >= min(RebalanceDelay<<doublings, settleMax)
}

// Wake reports that a node has connected or recovered, and may be the preferred leader of partitions
// led here, or that its failure may have split the leaders of a topic that is kept together.
func (b *Balancer) Wake() { workqueue.Signal(b.woken) }

// Run transfers leadership to the preferred replicas, periodically and after a node returns,
// until ctx ends.
func (b *Balancer) Run(ctx context.Context) {
	ticker := time.NewTicker(b.cfg.Interval)
	defer ticker.Stop()
	settled := time.NewTimer(RebalanceDelay)
	defer settled.Stop()

	postponements := 0
	for {
		select {
		case <-ctx.Done():
			return
		case <-b.woken:
			settled.Reset(RebalanceDelay)
			continue
		case <-settled.C:
		case <-ticker.C:
		}

		if b.cfg.FlushDelay() >= slowFlush && postponements < PostponementsMax {
			postponements++
			settled.Reset(RebalanceDelay)
			continue
		}
		postponements = 0

		if !b.cfg.Draining() {
			// No event announces that partition 0 has a leader again, or that its leader has joined
			// an ISR, so the rounds repeat until one finds the leaders together.
			if b.cfg.Transfers.hasSplitLeaders() {
				b.Wake()
			}

			due := b.withoutUnfitPeers(ctx, b.cfg.Transfers.planBalance())
			b.cfg.Transfers.transferAll(ctx, due, balanceConcurrency)
		}
	}
}

// withoutUnfitPeers removes the transfers to peers that have not settled or do not respond to a
// call within an election timeout, and has the balancer try those again. Such a peer can be in the
// ISR, but its campaign would only depose a leader that works. It does the same for a peer that
// clients may not find in DNS yet.
func (b *Balancer) withoutUnfitPeers(ctx context.Context, transfers []transfer) []transfer {
	unfit := map[int32]bool{}
	return slices.DeleteFunc(transfers, func(t transfer) bool {
		if _, known := unfit[t.to]; !known {
			peer := transport.NodeID(t.to)
			unfit[t.to] = !b.connection(peer).settled() || b.cfg.NameMayBeStale(peer) || !b.responds(ctx, peer)
			if unfit[t.to] {
				b.Wake()
			}
		}
		return unfit[t.to]
	})
}

func (b *Balancer) responds(ctx context.Context, peer transport.NodeID) bool {
	ctx, cancel := context.WithTimeout(ctx, TransferTimeout)
	defer cancel()
	_, err := b.cfg.Fetch(ctx, peer, 0)
	return err == nil
}
