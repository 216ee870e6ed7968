package node

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/base/monotonic"
	"github.com/oncemq/oncemq/internal/base/workqueue"
)

const (
	// leaseDuration is how long a node accepts writes after it last confirmed its metadata. It
	// outlasts a failover of the metadata group, and the 3 s after which a silent link is closed.
	leaseDuration = 5 * time.Second
	// leaseRenewal is the interval between confirmations.
	leaseRenewal = 500 * time.Millisecond
)

// lease limits how stale a node's metadata can be while it accepts writes. It starts when the node
// sends a ReadIndex request, and counts once the node has applied the index in the response. So
// leaseDuration after a command was committed, every node has either applied it or holds no lease.
// Only the monotonic clock is involved.
type lease struct {
	epoch  time.Time    // set before the node starts
	expiry atomic.Int64 // a time.Duration since epoch
}

// extend records a confirmation that was requested at the given time.
func (l *lease) extend(asked time.Time) {
	expiry := int64(asked.Sub(l.epoch) + leaseDuration)
	for {
		current := l.expiry.Load()
		if current >= expiry || l.expiry.CompareAndSwap(current, expiry) {
			return
		}
	}
}

func (l *lease) valid() bool { return int64(monotonic.Since(l.epoch)) < l.expiry.Load() }

// MetadataCurrent reports whether Topics shows every change that was committed more than 5 s ago.
// While it is false the node's partitions reject writes. It does not block.
func (n *Node) MetadataCurrent() bool { return !n.cluster.multiNode() || n.lease.valid() }

// renewLease confirms the metadata until the node is closed.
func (n *Node) renewLease() {
	lapsed := false
	workqueue.Repeat(n.running, leaseRenewal, nil, func() {
		ctx, cancel := context.WithTimeout(n.running, callTimeout)
		defer cancel()
		err := n.readIndex(ctx)
		switch valid := n.lease.valid(); {
		case !valid && !lapsed && n.ready.Load():
			lapsed = true
			n.env.Logger.Warn("metadata lease expired; rejecting writes until the metadata leader is reachable", "error", err)
		case valid && lapsed:
			lapsed = false
			n.env.Logger.Info("metadata lease renewed; accepting writes")
		}
	})
}
