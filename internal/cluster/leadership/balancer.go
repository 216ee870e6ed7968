package leadership

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/base/monotonic"
	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/base/workqueue"
	"github.com/oncemq/oncemq/internal/cluster/peers"
	"github.com/oncemq/oncemq/internal/cluster/transport"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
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
	Fetch          func(context.Context, transport.NodeID, raftid.Index) (peers.Status, error)
}

// Balancer returns the leadership of partitions to their preferred replicas, and gathers the leaders
// of the topics that are kept together.
type Balancer struct {
	cfg BalancerConfig

	woken       chan struct{}
	connections sync.Map // from a peer's transport.NodeID to its peerConnection
}

// peerConnection describes the latest connection to a peer.
type peerConnection struct {
	process uint64
	at      time.Time
	// breaks counts the reconnections to this process, and the returns of leaderships that it had
	// lost, since it last went settleMax without one. at is the time of the latest.
	breaks uint
}

// Init prepares the balancer, which is then safe for concurrent use.
func (b *Balancer) Init(cfg BalancerConfig) {
	b.cfg = cfg
	b.woken = make(chan struct{}, 1)
}

// Connected reports that a peer has connected. Calls for one peer must not overlap.
func (b *Balancer) Connected(node transport.NodeID, process uint64) {
	b.connections.Store(node, b.connection(node).afterBreak(process))
	b.Wake()
}

func (b *Balancer) connection(node transport.NodeID) peerConnection {
	stored, _ := b.connections.Load(node)
	c, _ := stored.(peerConnection)
	return c
}

// afterBreak returns the state of a peer that starts over now, with the given process.
func (c peerConnection) afterBreak(process uint64) peerConnection {
	next := peerConnection{process: process, at: monotonic.Now()}
	if c.process == process && monotonic.Since(c.at) < settleMax {
		next.breaks = c.breaks + 1
	}
	return next
}

// settled reports whether the peer has stayed connected long enough to get leadership back. From
// its second break on, each one doubles that time, since it would probably lose its leadership
// again.
func (c peerConnection) settled() bool {
	doublings := min(max(c.breaks, 1)-1, 4)
	return monotonic.Since(c.at) >= min(RebalanceDelay<<doublings, settleMax)
}

// Wake reports that a node has connected or recovered, and may be the preferred leader of partitions
// led here.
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

		if b.postpones(&postponements) {
			settled.Reset(RebalanceDelay)
			continue
		}

		if !b.cfg.Draining() {
			due, retry := b.withoutUnfitPeers(ctx, b.cfg.Transfers.planBalance())
			if retry {
				b.Wake()
			}
			b.cfg.Transfers.transferAll(ctx, due, balanceConcurrency)
		}
	}
}

// postpones reports whether a round waits for faster flushes. count is how many rounds in a row have
// waited.
func (b *Balancer) postpones(count *int) bool {
	if b.cfg.FlushDelay() >= slowFlush && *count < PostponementsMax {
		*count++
		return true
	}
	*count = 0
	return false
}

// withoutUnfitPeers removes the transfers to peers that have not settled or do not respond to a
// call within an election timeout, and reports whether there were any. Such a peer can be in the
// ISR, but its campaign would only depose a leader that works. It does the same for a peer that
// clients may not find in DNS yet.
func (b *Balancer) withoutUnfitPeers(ctx context.Context, transfers []transfer) (_ []transfer, removed bool) {
	unfit := map[int32]bool{}
	fit := slices.DeleteFunc(transfers, func(t transfer) bool {
		if _, known := unfit[t.to]; !known {
			peer := transport.NodeID(t.to)
			unfit[t.to] = !b.connection(peer).settled() || b.cfg.NameMayBeStale(peer) || !b.responds(ctx, peer)
		}
		return unfit[t.to]
	})
	return fit, len(fit) < len(transfers)
}

func (b *Balancer) responds(ctx context.Context, peer transport.NodeID) bool {
	ctx, cancel := context.WithTimeout(ctx, TransferTimeout)
	defer cancel()
	_, err := b.cfg.Fetch(ctx, peer, 0)
	return err == nil
}
