package node

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/base/monotonic"
	"github.com/oncemq/oncemq/internal/base/workqueue"
	"github.com/oncemq/oncemq/internal/cluster/transport"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

const (
	// rebalanceDelay is the time from a node's return to the leader balancing that it triggers.
	rebalanceDelay = 5 * time.Second
	// Leader balancing waits for up to balancePostponementsMax times rebalanceDelay while a flush
	// takes slowFlush or longer. Each transfer would stop its partition for several queued flushes.
	// The wait is limited because the preferred replica's disk may be the faster one.
	slowFlush               = raftlog.Ticks(3)
	balancePostponementsMax = 12
	// settleMax limits how long a peer whose connections keep breaking must stay connected.
	settleMax = time.Minute
)

// balancer returns the leadership of partitions to their preferred replicas.
type balancer struct {
	node *Node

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

func (b *balancer) init() { b.woken = make(chan struct{}, 1) }

// connected reports that a peer has connected. Calls for one peer must not overlap.
func (b *balancer) connected(node transport.NodeID, process uint64) {
	c := peerConnection{process: process, at: monotonic.Now()}
	if last := b.connection(node); last.process == process && monotonic.Since(last.at) < settleMax {
		c.breaks = last.breaks + 1
	}
	b.connections.Store(node, c)
	b.nodeUp()
}

func (b *balancer) connection(node transport.NodeID) peerConnection {
	stored, _ := b.connections.Load(node)
	c, _ := stored.(peerConnection)
	return c
}

// settled reports whether the peer has stayed connected long enough to get leadership back. From
// its second break on, each one doubles that time, since it would probably lose its leadership
// again.
func (c peerConnection) settled() bool {
	doublings := min(max(c.breaks, 1)-1, 4)
	return monotonic.Since(c.at) >= min(rebalanceDelay<<doublings, settleMax)
}

// nodeUp reports that a node has connected or recovered. It may be the preferred leader of
// partitions led here.
func (b *balancer) nodeUp() { workqueue.Signal(b.woken) }

// run transfers leadership to the preferred replicas, periodically and after a node returns,
// until the node is closed.
func (b *balancer) run() {
	n := b.node
	ticker := time.NewTicker(n.cfg.Settings.LeaderBalanceInterval)
	defer ticker.Stop()
	settled := time.NewTimer(rebalanceDelay)
	defer settled.Stop()
	postponements := 0
	for {
		select {
		case <-n.running.Done():
			return
		case <-b.woken:
			settled.Reset(rebalanceDelay)
			continue
		case <-settled.C:
		case <-ticker.C:
		}
		if n.flushers.ExpectedDelay() >= slowFlush && postponements < balancePostponementsMax {
			postponements++
			settled.Reset(rebalanceDelay)
			continue
		}
		postponements = 0
		if !n.draining.Load() {
			n.transferAll(n.running, b.withoutUnfitPeers(b.transfers()), balanceConcurrency)
		}
	}
}

// transfers returns the partitions led here whose preferred replica could take over.
func (b *balancer) transfers() []plannedTransfer {
	n := b.node
	var list []plannedTransfer
	for _, t := range n.placer.Sets() {
		for slot := range t.Slots() {
			p := slot.Partition()
			to := p.Replicas[0]
			if to == n.NodeID() || n.leaders.Fault(uint32(to), seglog.GroupID(p.Group)) != 0 {
				continue
			}
			group := seglog.GroupID(p.Group)
			r, ok := n.members.Get(group)
			if ok && slices.Contains(n.transferees(r.Leadership()), to) {
				list = append(list, plannedTransfer{r, to})
			}
		}
	}
	return list
}

// withoutUnfitPeers removes the transfers to peers that have not settled or do not respond to a
// call within an election timeout, and has the balancer try those again. Such a peer can be in the
// ISR, but its campaign would only depose a leader that works. It does the same for a peer that
// clients may not find in DNS yet.
func (b *balancer) withoutUnfitPeers(transfers []plannedTransfer) []plannedTransfer {
	unfit := map[int32]bool{}
	return slices.DeleteFunc(transfers, func(t plannedTransfer) bool {
		if _, known := unfit[t.to]; !known {
			peer := transport.NodeID(t.to)
			unfit[t.to] = !b.connection(peer).settled() || b.node.cluster.transport.NameMayBeStale(peer) || !b.responds(peer)
			if unfit[t.to] {
				b.nodeUp()
			}
		}
		return unfit[t.to]
	})
}

func (b *balancer) responds(peer transport.NodeID) bool {
	ctx, cancel := context.WithTimeout(b.node.running, transferTimeout)
	defer cancel()
	_, err := b.node.peers.fetchStatus(ctx, peer, 0)
	return err == nil
}
