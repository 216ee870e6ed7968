package metaclient

import (
	"context"
	"encoding/json"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/base/monotonic"
	"github.com/oncemq/oncemq/internal/base/workqueue"
	"github.com/oncemq/oncemq/internal/cluster/peercall"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
)

// ConfirmTimeout limits a ReadIndex round, so that a node without a quorum reports an error before
// clients time out.
const ConfirmTimeout = 2 * time.Second

// rounds batches the ReadIndex rounds that client requests wait for. One round is in flight at a
// time. Callers that arrive meanwhile share the next round, since the current one may predate them.
type rounds struct {
	mu      sync.Mutex
	running bool
	next    *round // requested but not started; nil if nobody waits
}

// round is one ReadIndex round. Its results are set before done is closed.
type round struct {
	done     chan struct{}
	silences Silences
	err      error
}

// Confirm waits until View shows everything that was committed before the call. It waits at most
// 2 s, and returns at once on a single node. It fails if ctx ends or the metadata leader cannot
// confirm, for example without a quorum.
func (c *Client) Confirm(ctx context.Context) error {
	_, err := c.ConfirmSilences(ctx)
	return err
}

// ConfirmSilences is Confirm, and also returns the minimum ages of the leases whose holders may
// lack a change that was committed before the call.
func (c *Client) ConfirmSilences(ctx context.Context) (Silences, error) {
	if c.cfg.Transport == nil {
		return Silences{}, nil
	}
	if c.cfg.Running.Err() != nil {
		return nil, raftgroup.ErrStopped
	}
	ctx, cancel := context.WithTimeout(ctx, ConfirmTimeout)
	defer cancel()
	round := c.joinRound()
	select {
	case <-round.done:
		return round.silences, round.err
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}

// ConfirmRetrying calls Confirm until it succeeds or ctx ends, so it waits out an election.
func (c *Client) ConfirmRetrying(ctx context.Context) error { return c.retryAtLeader(ctx, c.Confirm) }

// joinRound returns the next round and makes sure that it will run.
func (c *Client) joinRound() *round {
	r := &c.rounds
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.next == nil {
		r.next = &round{done: make(chan struct{})}
	}
	round := r.next
	if !r.running {
		r.running = true
		c.cfg.Tasks.Go(c.runRounds)
	}
	return round
}

// runRounds runs rounds until no more are requested.
func (c *Client) runRounds() {
	r := &c.rounds
	for {
		r.mu.Lock()
		round := r.next
		r.next = nil
		r.running = round != nil
		r.mu.Unlock()
		if round == nil {
			return
		}
		ctx, cancel := context.WithTimeout(c.cfg.Running, ConfirmTimeout)
		round.silences, round.err = c.readIndex(ctx)
		cancel()
		close(round.done)
	}
}

// ReadIndex waits until this node's View shows everything that was committed before the call, and
// extends the lease. It makes a call of its own, so client requests use Confirm.
func (c *Client) ReadIndex(ctx context.Context) error {
	if c.cfg.Transport == nil {
		return nil
	}
	_, err := c.readIndex(ctx)
	return err
}

func (c *Client) readIndex(ctx context.Context) (silences Silences, err error) {
	err = c.retryAtLeader(ctx, func(ctx context.Context) error {
		asked := monotonic.Now()
		response, err := c.callMetadata(ctx, peercall.ReadIndex, leaseRequest(c.cfg.Self))
		if err == nil {
			c.lease.extend(asked)
			silences = response.Silences
		}
		return err
	})
	return silences, err
}

func (c *Client) serveReadIndex(ctx context.Context, request []byte) ([]byte, error) {
	c.grants.record(request)
	if err := c.replica.ReadIndex(ctx); err != nil {
		return nil, err
	}
	response := leaderResponse{Index: uint64(c.replica.Applied())}
	// A replica that has stepped down since may be in a term that it has yet to win.
	if l := c.replica.Leadership(); l.Ready {
		response.Silences = c.grants.silences(l.Term, c.cfg.Peers())
	}
	return json.Marshal(response)
}

const (
	// LeaseDuration is how long a node accepts writes after it last confirmed its metadata. It
	// outlasts a failover of the metadata group, and the 3 s after which a silent link is closed.
	LeaseDuration = 5 * time.Second
	// leaseRenewal is the interval between confirmations.
	leaseRenewal = 500 * time.Millisecond
)

// lease limits how stale a node's metadata can be while it accepts writes. It starts when the node
// sends a ReadIndex request, and counts once the node has applied the index in the response. So
// LeaseDuration after a command was committed, every node has either applied it or holds no lease.
// Only the monotonic clock is involved.
type lease struct {
	epoch  time.Time
	expiry atomic.Int64 // a time.Duration since epoch
}

// extend records a confirmation that was requested at the given time.
func (l *lease) extend(asked time.Time) {
	expiry := int64(asked.Sub(l.epoch) + LeaseDuration)
	for {
		current := l.expiry.Load()
		if current >= expiry || l.expiry.CompareAndSwap(current, expiry) {
			return
		}
	}
}

func (l *lease) valid() bool { return int64(monotonic.Since(l.epoch)) < l.expiry.Load() }

// LeaseValid reports whether View shows every change that was committed more than 5 s ago.
// While it is false the node's partitions reject writes. It does not block.
func (c *Client) LeaseValid() bool { return c.cfg.Transport == nil || c.lease.valid() }

// RenewLease confirms the metadata until the node is closed. It logs a lapse only while the node
// is ready.
func (c *Client) RenewLease(logger *slog.Logger, ready func() bool) {
	lapsed := false
	workqueue.Repeat(c.cfg.Running, leaseRenewal, nil, func() {
		ctx, cancel := context.WithTimeout(c.cfg.Running, peercall.Timeout)
		defer cancel()
		err := c.ReadIndex(ctx)
		switch valid := c.lease.valid(); {
		case !valid && !lapsed && ready():
			lapsed = true
			logger.Warn("metadata lease expired; rejecting writes until the metadata leader is reachable", "error", err)
		case valid && lapsed:
			lapsed = false
			logger.Info("metadata lease renewed; accepting writes")
		}
	})
}
