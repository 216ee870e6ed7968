// Package metaclient lets any node change the metadata, and tells it how old its own copy can be.
//
// Every node has a replica of the metadata group, but only the leader can commit a command or know
// that nothing newer is committed. A Client therefore calls the leader, through a third node if the
// direct link is down or slow, and then waits until the local replica has caught up with the
// response.
//
// # A command takes effect once
//
// A call whose response is lost must be repeated, and a blind repeat can undo a later change.
// Suppose node 2 forwards retention.ms=1000, which commits at index 41, and the response is lost.
// Another client sets -1 at index 42. A second copy at index 43 would delete records that are to be
// kept. So Propose first confirms the commit index, here 40, and sends it with every copy. A leader
// that has applied the same bytes after index 40 returns that result and proposes nothing.
//
// # The lease
//
// A node that is cut off from the metadata leader can still lead partitions, and would go on
// acknowledging writes to a topic that has been deleted. So a node accepts writes only for
// LeaseDuration from the moment at which it asked for its last successful confirmation. The leader
// knows which nodes have stopped asking; see grants.
package metaclient

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/base/clienterr"
	"github.com/oncemq/oncemq/internal/base/monotonic"
	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/controller"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/peercall"
	"github.com/oncemq/oncemq/internal/cluster/transport"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
)

// Transport is the part of transport.Transport that a Client uses.
type Transport interface {
	Call(ctx context.Context, node transport.NodeID, method uint8, body []byte) ([]byte, error)
	Connected(node transport.NodeID) bool
}

// Replica is the part of controller.Controller that a Client uses.
type Replica interface {
	View() *metadata.View
	Leadership() raftgroup.Leadership
	Applied() raftid.Index
	WaitApplied(ctx context.Context, index raftid.Index) error
	ReadIndex(ctx context.Context) error
	Propose(ctx context.Context, c metadata.Command) (metadata.Result, error)
	ProposeOnce(ctx context.Context, c metadata.Command, after raftid.Index) (metadata.Result, error)
}

// Config connects a Client to its node.
type Config struct {
	Self transport.NodeID
	// Transport is nil on a node without a peer listener, whose metadata is always current.
	Transport Transport
	// Peers returns the other nodes. It must not block.
	Peers func() []transport.Peer
	// Running ends when the node closes, which then waits for the goroutines of Tasks.
	Running context.Context
	Tasks   *sync.WaitGroup
}

// Client is one node's way to the metadata leader. It is safe for concurrent use.
type Client struct {
	cfg     Config
	replica Replica
	lease   lease
	grants  grants
	rounds  rounds
	// forwarding holds a token for each command that is being forwarded to the metadata leader.
	forwarding chan struct{}
}

// New returns a Client that holds no lease. Until SetReplica, only LeaseValid may be called.
func New(cfg Config) *Client {
	return &Client{cfg: cfg, lease: lease{epoch: monotonic.Now()}, forwarding: make(chan struct{}, forwardingMax)}
}

// SetReplica gives the Client the local replica of the metadata group, once that is open.
func (c *Client) SetReplica(r Replica) { c.replica = r }

// View returns the metadata as this node has applied it.
func (c *Client) View() *metadata.View { return c.replica.View() }

// Applied returns the index of the last metadata entry that this node has applied.
func (c *Client) Applied() raftid.Index { return c.replica.Applied() }

const (
	// forwardingMax limits the commands that a node forwards at a time, so that they cannot use up
	// the calls that the leader serves for this node: the lease needs one.
	forwardingMax = 8
	// callBackoff is the delay after a failed call to the metadata leader.
	callBackoff = 50 * time.Millisecond
	// hedgeDelay is how long a call to the metadata leader is pending before it is also sent
	// through another node.
	hedgeDelay = 300 * time.Millisecond
)

// ErrNoLeader means that this node knows no leader of the metadata group.
var ErrNoLeader = clienterr.New("no metadata leader: a majority of the nodes must be available")

// errLeaderUnavailable means that the known leader of the metadata group did not complete a call.
var errLeaderUnavailable = clienterr.New("metadata leader is unavailable: a majority of the nodes must be available")

// leaderResponse is the metadata leader's response to a call. Unknown fields are ignored, so
// versions can mix.
type leaderResponse struct {
	// Index is the leader's applied index when it responded. The response holds on every node that
	// has applied this index.
	Index uint64 `json:"index"`
	// Rejection and Text are the results of metadata.EncodeRejection.
	Rejection       int    `json:"refusal,omitempty"`
	Text            string `json:"text,omitempty"`
	ProducerIDBlock uint32 `json:"start_number,omitempty"`
	// Unknown stands for controller.ErrOutcomeUnknown, in the response to a peercall.ProposeOnce.
	Unknown bool `json:"unknown,omitempty"`
	// Silences is set in the response to a peercall.ReadIndex.
	Silences Silences `json:"silent_ns,omitempty"`
}

// retryAtLeader repeats an attempt until it succeeds or ctx ends.
func (c *Client) retryAtLeader(ctx context.Context, attempt func(context.Context) error) error {
	for {
		err := attempt(ctx)
		if err == nil {
			return nil
		}
		select {
		case <-ctx.Done():
			return c.gaveUp(context.Cause(ctx), err)
		case <-c.cfg.Running.Done():
			return c.gaveUp(raftgroup.ErrStopped, err)
		case <-time.After(callBackoff):
		}
	}
}

// gaveUp returns the error of retryAtLeader. The error of the last attempt contributes only its
// text, because earlier attempts may have taken effect.
func (c *Client) gaveUp(cause, last error) error {
	if c.Leader() == 0 {
		return fmt.Errorf("%w: %w", cause, ErrNoLeader)
	}
	return fmt.Errorf("%w: %w: %w", cause, errLeaderUnavailable, errors.New(last.Error()))
}

// Leader returns the node that leads the metadata group; 0 if none is known.
func (c *Client) Leader() transport.NodeID {
	return transport.NodeID(c.replica.Leadership().Leader.Node())
}

// callMetadata calls the metadata leader, and waits until this node has applied everything that the
// leader had applied when it responded.
func (c *Client) callMetadata(ctx context.Context, method uint8, body []byte) (leaderResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, peercall.Timeout)
	defer cancel()
	var response leaderResponse
	reply, err := c.callLeader(ctx, method, body)
	if err != nil {
		return response, err
	}
	if err := json.Unmarshal(reply, &response); err != nil {
		return response, fmt.Errorf("response of the metadata leader: %w", err)
	}
	return response, c.replica.WaitApplied(ctx, raftid.Index(response.Index))
}

// callLeader sends a call to the metadata leader by each route in turn, and returns the first
// success. It tries the next route as soon as one fails or is slow, and gives up when the leader
// changes: a frozen leader would never respond.
func (c *Client) callLeader(ctx context.Context, method uint8, body []byte) ([]byte, error) {
	leader := c.Leader()
	if leader == c.cfg.Self {
		return c.Serve(ctx, method, body)
	}
	type result struct {
		reply []byte
		err   error
	}
	ctx, cancel := context.WithCancel(ctx)
	var calls sync.WaitGroup
	defer calls.Wait()
	defer cancel()
	routes := c.routesToLeader(leader, method, body)
	results := make(chan result, len(routes))
	check := time.NewTicker(callBackoff)
	defer check.Stop()
	var hedgeAt time.Time
	for pending, err := 0, ErrNoLeader; ; {
		if len(routes) > 0 && (pending == 0 || !monotonic.Now().Before(hedgeAt)) {
			r := routes[0]
			routes, pending, hedgeAt = routes[1:], pending+1, monotonic.Now().Add(hedgeDelay)
			calls.Go(func() {
				reply, err := c.cfg.Transport.Call(ctx, r.node, r.method, r.body)
				results <- result{reply, err}
			})
		}
		if pending == 0 {
			return nil, err
		}
		select {
		case r := <-results:
			if r.err == nil {
				return r.reply, nil
			}
			pending, err = pending-1, r.err
		case <-check.C:
			if now := c.Leader(); now != leader && now != 0 {
				return nil, ErrNoLeader
			}
		}
	}
}

// route is a call that reaches the metadata leader.
type route struct {
	node   transport.NodeID
	method uint8
	body   []byte
}

// routesToLeader returns the direct call, if the leader is known, and then one through each other
// connected node.
func (c *Client) routesToLeader(leader transport.NodeID, method uint8, body []byte) []route {
	var routes []route
	if leader != 0 {
		routes = append(routes, route{leader, method, body})
	}
	relayed := peercall.RelayRequest(peercall.ToLeader, method, body)
	for _, p := range c.cfg.Peers() {
		if p.ID != leader && c.cfg.Transport.Connected(p.ID) {
			routes = append(routes, route{p.ID, peercall.Relay, relayed})
		}
	}
	return routes
}

// Serve serves a peercall.ReadIndex or peercall.ProposeOnce. It fails unless this node
// leads the metadata group.
func (c *Client) Serve(ctx context.Context, method uint8, body []byte) ([]byte, error) {
	if method == peercall.ReadIndex {
		return c.serveReadIndex(ctx, body)
	}
	result, err := c.serveProposal(ctx, body)
	unknown := errors.Is(err, controller.ErrOutcomeUnknown)
	if err != nil && !unknown {
		return nil, err
	}
	response := leaderResponse{Index: uint64(c.replica.Applied()), ProducerIDBlock: result.ProducerIDBlock, Unknown: unknown}
	response.Rejection, response.Text = metadata.EncodeRejection(result.Rejected)
	return json.Marshal(response)
}
