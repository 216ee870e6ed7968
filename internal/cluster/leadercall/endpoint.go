package leadercall

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/base/fields"
)

// Errors of a call, which are all retriable. After the first two, the request may still take effect.
var (
	ErrTimeout       = errors.New("the partition's leader has not responded in time")
	ErrLeaderChanged = errors.New("the partition's leader has changed")
	ErrNoLeader      = errors.New("the partition has no leader")
	ErrUnreachable   = errors.New("the partition's leader is unreachable")
	ErrStopped       = errors.New("the node is starting or shutting down")
)

const (
	// Timeout limits a call. It is above the 2 s that a node may take to confirm its metadata, and for
	// which a coordinator lets a transaction's join wait for markers.
	Timeout = 3 * time.Second
	// leaderWait is the part of it for which a call waits for an election.
	leaderWait = time.Second
)

// Handler runs a request, on a goroutine of its own. It must check that the node still leads the
// partition, and return soon after ctx has ended.
type Handler[Q, R any] func(ctx context.Context, request Q) (R, error)

// Endpoint makes and serves one node's calls of a Protocol. It is safe for concurrent use.
type Endpoint[Q, R any] struct {
	hub      *Hub
	protocol *Protocol[Q, R]
	handler  Handler[Q, R]

	running context.Context
	stop    context.CancelFunc
	tasks   sync.WaitGroup

	limits           limits
	calling, serving admission

	mu      sync.Mutex
	started bool                   // between Start and Close
	pending map[uint64]*call[Q, R] // the calls to other nodes, by ID
}

// call is a request that waits for its result.
type call[Q, R any] struct {
	request Q
	leader  Leader
	done    chan result[R] // has capacity 1
}

type result[R any] struct {
	reply R
	err   error
}

// NewEndpoint registers a protocol with a Hub whose node is not open yet. Requests get ErrStopped
// until Start.
func NewEndpoint[Q, R any](hub *Hub, p *Protocol[Q, R], h Handler[Q, R]) *Endpoint[Q, R] {
	e := &Endpoint[Q, R]{hub: hub, protocol: p, handler: h, limits: defaultLimits, pending: map[uint64]*call[Q, R]{}}
	e.running, e.stop = context.WithCancel(context.Background())
	hub.Handle(p.Kind, ReadRoute, e.receive)
	return e
}

// Start lets the Handler and tasks run. It is called once, and Close must follow.
func (e *Endpoint[Q, R]) Start() {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.started = true
}

// Close ends Running, and waits for the Handler and the tasks.
func (e *Endpoint[Q, R]) Close() {
	e.mu.Lock()
	e.started = false
	e.mu.Unlock()

	e.stop()
	e.tasks.Wait()
}

// Running returns a context that Close ends.
func (e *Endpoint[Q, R]) Running() context.Context { return e.running }

// Go runs a task in a goroutine. Before Start and after Close, it returns false instead.
func (e *Endpoint[Q, R]) Go(task func()) bool {
	e.mu.Lock()
	defer e.mu.Unlock()

	if e.started {
		e.tasks.Go(task)
	}
	return e.started
}

// WithTimeout starts a call's Timeout, which thus also covers the work that prepares a call.
func (e *Endpoint[Q, R]) WithTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeoutCause(ctx, Timeout, ErrTimeout)
}

// Call sends a request to its partition's leader, and waits for the reply until ctx ends or the
// leader changes. The caller gets ctx from WithTimeout and must cancel it afterward, which stops a
// local leader's work.
func (e *Endpoint[Q, R]) Call(ctx context.Context, request Q) (none R, _ error) {
	target := e.protocol.TargetOf(request)
	if !e.calling.acquire(target, e.limits) {
		return none, e.protocol.ErrBusy
	}
	defer e.calling.release(target)

	// The channel is taken first, so that a change just after the lookup closes it.
	changed := e.hub.node.Changed()
	leader := e.hub.awaitLeader(ctx, target.Partition)
	c := &call[Q, R]{request: request, leader: leader, done: make(chan result[R], 1)}

	switch leader.Node {
	case 0:
		return none, ErrNoLeader

	case e.hub.Self():
		// On another goroutine, a local leader that hangs can be given up like a remote one.
		started := e.Go(func() {
			reply, err := e.handler(ctx, c.request)
			c.done <- result[R]{reply: reply, err: err}
		})
		if !started {
			return none, ErrStopped
		}

	default:
		id := e.register(c)
		defer e.take(id)
		if !e.send(leader.Node, Message[Q, R]{ID: id, Request: request}) {
			return none, ErrUnreachable
		}
	}

	for {
		select {
		case r := <-c.done:
			return r.reply, r.err
		case <-ctx.Done():
			return none, context.Cause(ctx)
		case <-changed:
			changed = e.hub.node.Changed()
			if e.hub.Leader(target.Partition) != leader {
				return none, ErrLeaderChanged
			}
		}
	}
}

func (e *Endpoint[Q, R]) register(c *call[Q, R]) (id uint64) {
	e.mu.Lock()
	defer e.mu.Unlock()

	id = e.hub.NewCallID()
	e.pending[id] = c
	return id
}

// take unregisters a call, and returns nil if it is not registered.
func (e *Endpoint[Q, R]) take(id uint64) *call[Q, R] {
	e.mu.Lock()
	defer e.mu.Unlock()

	c := e.pending[id]
	delete(e.pending, id)
	return c
}

func (e *Endpoint[Q, R]) send(node int32, m Message[Q, R]) bool {
	b := Route{Sender: e.hub.Self(), Target: node}.AppendTo(make([]byte, 0, 128))
	return e.hub.Send(node, e.protocol.Kind, e.protocol.Append(b, m))
}

// receive handles a message for this node.
func (e *Endpoint[Q, R]) receive(b []byte) error {
	r := fields.NewReader(b)
	route := ReadRoute(r)
	m, err := e.protocol.Decode(r.Src)
	if err != nil {
		return err
	}
	if m.IsReply {
		return e.deliver(route.Sender, m)
	}
	e.serve(route.Sender, m.ID, m.Request)
	return nil
}

// deliver ends the call that a reply belongs to.
func (e *Endpoint[Q, R]) deliver(sender int32, m Message[Q, R]) error {
	// Only one reply can take the call, so sending its result never blocks.
	c := e.take(m.ID)
	if c == nil { // the reply is late
		return nil
	}

	answered := m.Err != nil || e.protocol.Answers(m.Reply, c.request)
	if sender != c.leader.Node || !answered {
		c.done <- result[R]{err: e.protocol.ErrMalformed}
		return e.protocol.ErrMalformed
	}

	c.done <- result[R]{reply: m.Reply, err: m.Err}
	return nil
}

// serve starts the request of another node, which gets exactly one reply.
func (e *Endpoint[Q, R]) serve(sender int32, id uint64, request Q) {
	target := e.protocol.TargetOf(request)
	if !e.serving.acquire(target, e.limits) {
		e.send(sender, Message[Q, R]{ID: id, IsReply: true, Err: e.protocol.ErrBusy})
		return
	}

	started := e.Go(func() {
		// No message says that a caller has given up, so the work has a timeout of its own.
		ctx, cancel := e.WithTimeout(e.running)
		defer cancel()

		reply, err := e.handler(ctx, request)
		e.serving.release(target)
		e.send(sender, Message[Q, R]{ID: id, IsReply: true, Reply: reply, Err: err})
	})
	if !started {
		e.serving.release(target)
		e.send(sender, Message[Q, R]{ID: id, IsReply: true, Err: ErrStopped})
	}
}
