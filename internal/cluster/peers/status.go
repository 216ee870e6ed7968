package peers

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"log/slog"
	"maps"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/base/monotonic"
	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/base/workqueue"
	"github.com/oncemq/oncemq/internal/cluster/peercall"
	"github.com/oncemq/oncemq/internal/cluster/transport"
)

const (
	// StatusInterval is how often each peer is asked for its status, and how long a peer waits for
	// the requested metadata index before it responds anyway.
	StatusInterval = time.Second
	// statusTimeout is the timeout of a peercall.Status.
	statusTimeout = 2 * time.Second
	// StatusAgeMax is how long a status is used after it was received.
	StatusAgeMax = 10 * time.Second
)

// Report is the response to a peercall.Status. Unknown fields are ignored, so versions can
// mix.
type Report struct {
	// Applied is the last metadata entry that the node has applied.
	Applied raftid.Index `json:"applied"`
	// Clock is the node's wall clock in milliseconds since 1970.
	Clock int64 `json:"clock"`
	// Settings are the node's static settings.Values.Expiry.
	Settings map[string]string `json:"settings"`
	// Connected are the peers that the node can send to.
	Connected []transport.NodeID `json:"connected"`
	// PartitionsMax is the node's limit on replicas.
	PartitionsMax int `json:"partitions_max"`
	// SlowStart is set if the node has been starting for longer than a moment.
	SlowStart bool `json:"slow_start"`
	// ReadsHung is set from a hung read until the end of the node's probation.
	ReadsHung bool `json:"reads_hung,omitempty"`
	// DiskFull is set while the disk is below its low-water mark.
	DiskFull bool `json:"disk_full,omitempty"`
}

// Status is the latest response of a peer.
type Status struct {
	Report
	received time.Time // by the monotonic clock; zero if there was no response yet
}

// clock estimates the peer's wall clock now. A step of the local wall clock does not affect it.
func (s Status) clock() time.Time {
	return time.UnixMilli(s.Clock).Add(monotonic.Since(s.received))
}

// StatusConfig has what Statuses needs from its node. All fields are required.
type StatusConfig struct {
	Self   int32
	Logger *slog.Logger
	// Now and Settings return this node's wall clock and its own Report.Settings.
	Now      func() time.Time
	Settings func() map[string]string
	// Peers is Roster.Peers, and Call is transport.Transport.Call.
	Peers func() []transport.Peer
	Call  func(ctx context.Context, node transport.NodeID, method uint8, body []byte) ([]byte, error)
	// BeforePoll runs before each request of Run, on the peer's own goroutine.
	BeforePoll func(transport.NodeID)
}

// Statuses holds the latest status of every peer.
type Statuses struct {
	cfg StatusConfig

	peersChanged chan struct{} // triggers Run; capacity 1

	mu sync.Mutex
	// wakers has the trigger of each peer's watchPeer, which is closed when the peer leaves.
	wakers  map[transport.NodeID]chan struct{}
	latest  map[transport.NodeID]Status
	awaited raftid.Index  // the highest index that Behind was asked for
	changed chan struct{} // closed at the next response or change of peers; nil if nobody waits
}

// Init prepares a set without peers.
func (p *Statuses) Init(cfg StatusConfig) {
	p.cfg = cfg
	p.peersChanged = make(chan struct{}, 1)
	p.wakers = make(map[transport.NodeID]chan struct{})
	p.latest = make(map[transport.NodeID]Status)
}

// SetPeers replaces the set of peers.
func (p *Statuses) SetPeers(peers []transport.Peer) {
	p.mu.Lock()
	defer p.mu.Unlock()

	for node, waker := range p.wakers {
		if !contains(peers, node) {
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

// Wake triggers an immediate status request to a peer.
func (p *Statuses) Wake(node transport.NodeID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	workqueue.Signal(p.wakers[node])
}

func (p *Statuses) record(node transport.NodeID, status Status) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.wakers[node] != nil {
		p.latest[node] = status
	}
	p.notify()
}

// notify wakes the callers of Behind. p.mu must be held.
func (p *Statuses) notify() {
	if p.changed != nil {
		close(p.changed)
		p.changed = nil
	}
}

// Recent returns a peer's report; ok is false if there is none that is recent.
func (p *Statuses) Recent(node transport.NodeID) (status Status, ok bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	status = p.latest[node]
	return status, monotonic.Since(status.received) <= StatusAgeMax
}

// Behind returns the peers that are not known to have applied a metadata index. It triggers status
// requests to them, and returns a channel that is closed at the next response.
func (p *Statuses) Behind(index raftid.Index) (nodes []transport.NodeID, changed <-chan struct{}) {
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

func (p *Statuses) awaitedIndex() raftid.Index {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.awaited
}

// Run polls each peer until ctx ends.
func (p *Statuses) Run(ctx context.Context) {
	var watchers sync.WaitGroup
	defer watchers.Wait()

	var watched map[transport.NodeID]chan struct{}
	for {
		select {
		case <-ctx.Done():
			return
		case <-p.peersChanged:
		}
		p.mu.Lock()
		wakers := maps.Clone(p.wakers)
		p.mu.Unlock()

		for node, waker := range wakers {
			if watched[node] != waker {
				watchers.Go(func() { p.watchPeer(ctx, node, waker) })
			}
		}
		watched = wakers
	}
}

// watchPeer asks a peer for its status, and logs how it differs, until ctx ends or waker is closed.
func (p *Statuses) watchPeer(ctx context.Context, node transport.NodeID, waker <-chan struct{}) {
	ticker := time.NewTicker(StatusInterval)
	defer ticker.Stop()

	var logged Drift
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		case _, listed := <-waker:
			if !listed {
				return
			}
		}

		p.cfg.BeforePoll(node)
		status, err := p.Fetch(ctx, node, p.awaitedIndex())
		if err != nil {
			continue
		}
		p.record(node, status)
		logged = p.logDifferences(logged, node, status)
	}
}

// Fetch calls a peer, which first waits up to StatusInterval to apply a metadata index.
func (p *Statuses) Fetch(ctx context.Context, node transport.NodeID, index raftid.Index) (Status, error) {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()

	reply, err := p.cfg.Call(ctx, node, peercall.Status, binary.BigEndian.AppendUint64(nil, uint64(index)))
	status := Status{received: monotonic.Now()}
	if err == nil {
		err = json.Unmarshal(reply, &status.Report)
	}
	if err != nil {
		return Status{}, fmt.Errorf("status of node %d: %w", node, err)
	}
	return status, nil
}
