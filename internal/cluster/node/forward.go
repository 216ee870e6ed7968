package node

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/base/clienterr"
	"github.com/oncemq/oncemq/internal/base/monotonic"
	"github.com/oncemq/oncemq/internal/cluster/controller"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/transport"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

const (
	// forwardingMax limits the commands that a node forwards at a time, so that they cannot use up
	// the calls that the leader serves for this node: the lease needs one.
	forwardingMax = 8
	// hedgeDelay is how long a call to the metadata leader is pending before it is also sent
	// through another node.
	hedgeDelay = 300 * time.Millisecond
)

// errNoLeader means that this node knows no leader of the metadata group.
var errNoLeader = clienterr.New("no metadata leader: a majority of the nodes must be available")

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
	// Unknown stands for controller.ErrOutcomeUnknown, in the response to a callProposeOnce.
	Unknown bool `json:"unknown,omitempty"`
}

// propose has the metadata leader apply a command, and waits until this node's View shows the
// result; Result.Topic is not set. It retries until ctx ends. After an error the command may have
// been applied, but it never takes effect twice.
func (n *Node) propose(ctx context.Context, c metadata.Command) (metadata.Result, error) {
	if !n.cluster.multiNode() {
		return n.metadata.Propose(ctx, c)
	}
	return n.proposeIf(ctx, c, nil)
}

// proposeIf is propose in a cluster. The command is rejected with the error of check, which may be nil
// and gets confirmed metadata. An identical command that commits after the check stands in for this one.
func (n *Node) proposeIf(ctx context.Context, c metadata.Command, check func(*metadata.View) error) (metadata.Result, error) {
	f := forwardedCommand{command: c, encoded: metadata.Encode(c), check: check}
	var response leaderResponse
	err := n.retryAtLeader(ctx, func(ctx context.Context) (err error) {
		response, err = n.attempt(ctx, &f)
		return err
	})
	if err != nil || f.rejected != nil {
		return metadata.Result{Rejected: f.rejected}, err
	}
	if response.Unknown {
		return metadata.Result{}, controller.ErrOutcomeUnknown
	}
	result := metadata.Result{ProducerIDBlock: response.ProducerIDBlock, Rejected: metadata.DecodeRejection(response.Rejection, response.Text)}
	if _, deletes := c.(*metadata.DeleteTopic); deletes && f.attempts > 1 && errors.Is(result.Rejected, metadata.ErrUnknownTopic) {
		result.Rejected = nil // an earlier attempt has deleted it
	}
	return result, nil
}

// forwardedCommand is a command and the state of its retries.
type forwardedCommand struct {
	command metadata.Command
	encoded []byte
	// after is a commit index that was confirmed before the first attempt; 0: none yet.
	after seglog.Index
	// attempts counts those that may have reached a leader's log.
	attempts int
	// check is that of proposeIf, and rejected is its result.
	check    func(*metadata.View) error
	rejected error
}

// attempt sends a command to the metadata leader once.
func (n *Node) attempt(ctx context.Context, f *forwardedCommand) (leaderResponse, error) {
	if f.after == 0 {
		if err := n.Refresh(ctx); err != nil {
			return leaderResponse{}, err
		}
		f.after = n.metadata.Applied()
	}
	if f.check != nil {
		f.rejected = f.check(n.metadata.View())
		if f.rejected != nil {
			return leaderResponse{}, nil // a rejection ends the retries
		}
	}
	if n.MetadataLeader() != transport.NodeID(n.NodeID()) {
		select {
		case n.forwarding <- struct{}{}:
			defer func() { <-n.forwarding }()
		case <-ctx.Done():
			return leaderResponse{}, context.Cause(ctx)
		}
	}
	f.attempts++
	request := append(binary.BigEndian.AppendUint64(nil, uint64(f.after)), f.encoded...)
	response, err := n.callMetadata(ctx, callProposeOnce, request)
	if err == nil && response.Unknown && metadata.Repeatable(f.command) {
		f.after = 0
		return leaderResponse{}, controller.ErrOutcomeUnknown
	}
	return response, err
}

// readIndex waits until this node's View shows everything that was committed before the call, and
// extends the lease. It makes a call of its own, so client requests use Refresh.
func (n *Node) readIndex(ctx context.Context) error {
	if !n.cluster.multiNode() {
		return nil
	}
	return n.retryAtLeader(ctx, func(ctx context.Context) error {
		asked := monotonic.Now()
		_, err := n.callMetadata(ctx, callReadIndex, nil)
		if err == nil {
			n.lease.extend(asked)
		}
		return err
	})
}

// retryAtLeader repeats an attempt until it succeeds or ctx ends.
func (n *Node) retryAtLeader(ctx context.Context, attempt func(context.Context) error) error {
	for {
		err := attempt(ctx)
		if err == nil {
			return nil
		}
		select {
		case <-ctx.Done():
			return n.gaveUp(context.Cause(ctx), err)
		case <-n.running.Done():
			return n.gaveUp(raftgroup.ErrStopped, err)
		case <-time.After(callBackoff):
		}
	}
}

// gaveUp returns the error of retryAtLeader. The error of the last attempt contributes only its
// text, because earlier attempts may have taken effect.
func (n *Node) gaveUp(cause, last error) error {
	if n.MetadataLeader() == 0 {
		return fmt.Errorf("%w: %w", cause, errNoLeader)
	}
	return fmt.Errorf("%w: %w: %w", cause, errLeaderUnavailable, errors.New(last.Error()))
}

// MetadataLeader returns the node that leads the metadata group; 0 if none is known.
func (n *Node) MetadataLeader() transport.NodeID {
	return transport.NodeOf(n.metadata.Leadership().Leader)
}

// callMetadata calls the metadata leader, and waits until this node has applied everything that the
// leader had applied when it responded.
func (n *Node) callMetadata(ctx context.Context, method uint8, body []byte) (leaderResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	var response leaderResponse
	reply, err := n.callLeader(ctx, method, body)
	if err != nil {
		return response, err
	}
	if err := json.Unmarshal(reply, &response); err != nil {
		return response, fmt.Errorf("response of the metadata leader: %w", err)
	}
	return response, n.metadata.WaitApplied(ctx, seglog.Index(response.Index))
}

// callLeader sends a call to the metadata leader by each route in turn, and returns the first
// success. It tries the next route as soon as one fails or is slow, and gives up when the leader
// changes: a frozen leader would never respond.
func (n *Node) callLeader(ctx context.Context, method uint8, body []byte) ([]byte, error) {
	leader := n.MetadataLeader()
	if leader == transport.NodeID(n.NodeID()) {
		return n.serveAsLeader(ctx, method, body)
	}
	type result struct {
		reply []byte
		err   error
	}
	ctx, cancel := context.WithCancel(ctx)
	var calls sync.WaitGroup
	defer calls.Wait()
	defer cancel()
	routes := n.routesToLeader(leader, method, body)
	results := make(chan result, len(routes))
	check := time.NewTicker(callBackoff)
	defer check.Stop()
	var hedgeAt time.Time
	for pending, err := 0, errNoLeader; ; {
		if len(routes) > 0 && (pending == 0 || !monotonic.Now().Before(hedgeAt)) {
			r := routes[0]
			routes, pending, hedgeAt = routes[1:], pending+1, monotonic.Now().Add(hedgeDelay)
			calls.Go(func() {
				reply, err := n.cluster.transport.Call(ctx, r.node, r.method, r.body)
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
			if now := n.MetadataLeader(); now != leader && now != 0 {
				return nil, errNoLeader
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
func (n *Node) routesToLeader(leader transport.NodeID, method uint8, body []byte) []route {
	var routes []route
	if leader != 0 {
		routes = append(routes, route{leader, method, body})
	}
	relayed := relayRequest(toLeader, method, body)
	for _, p := range n.peerList() {
		if p.ID != leader && n.cluster.transport.Connected(p.ID) {
			routes = append(routes, route{p.ID, callRelay, relayed})
		}
	}
	return routes
}

// serveAsLeader serves a callReadIndex or callProposeOnce. It fails unless this node
// leads the metadata group.
func (n *Node) serveAsLeader(ctx context.Context, method uint8, body []byte) ([]byte, error) {
	var result metadata.Result
	var err error
	if method == callReadIndex {
		err = n.metadata.ReadIndex(ctx)
	} else {
		result, err = n.serveProposal(ctx, body)
	}
	unknown := errors.Is(err, controller.ErrOutcomeUnknown)
	if err != nil && !unknown {
		return nil, err
	}
	response := leaderResponse{Index: uint64(n.metadata.Applied()), ProducerIDBlock: result.ProducerIDBlock, Unknown: unknown}
	response.Rejection, response.Text = metadata.EncodeRejection(result.Rejected)
	return json.Marshal(response)
}

func (n *Node) serveProposal(ctx context.Context, body []byte) (metadata.Result, error) {
	if len(body) < 8 {
		return metadata.Result{}, errMalformedCall
	}
	after := seglog.Index(binary.BigEndian.Uint64(body))
	c, err := metadata.Decode(body[8:])
	if err != nil {
		return metadata.Result{}, err
	}
	return n.metadata.ProposeOnce(ctx, c, after)
}
