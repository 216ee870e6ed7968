package leadercall

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"sync"

	"github.com/oncemq/oncemq/internal/cluster/peercall"
)

// Errors of a call, which are all retriable. After the first two, the request may still take effect.
var (
	ErrTimeout       = errors.New("the partition's leader has not responded in time")
	ErrLeaderChanged = errors.New("the partition's leader has changed")
	ErrNoLeader      = errors.New("the partition has no leader")
	ErrUnreachable   = errors.New("the partition's leader is unreachable")
	ErrStopped       = errors.New("the node is starting or shutting down")
)

// routeBytes is the size of the Route that precedes a Message.
const routeBytes = 8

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

	calling, serving admission

	mu      sync.Mutex
	started bool                 // between Start and Close
	pending *Pending[call[Q, R]] // the calls to other nodes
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
// until Start. NewEndpoint fails only if random does.
func NewEndpoint[Q, R any](hub *Hub, p *Protocol[Q, R], h Handler[Q, R], random io.Reader) (*Endpoint[Q, R], error) {
	var firstID uint64
	if err := binary.Read(random, binary.BigEndian, &firstID); err != nil {
		return nil, err
	}

	e := &Endpoint[Q, R]{hub: hub, protocol: p, handler: h, pending: NewPending[call[Q, R]](firstID)}
	e.running, e.stop = context.WithCancel(context.Background())
	hub.Handle(p.Kind, e.receive)
	return e, nil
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

// WithTimeout starts the protocol's timeout, which thus also covers the work that prepares a call.
func (e *Endpoint[Q, R]) WithTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeoutCause(ctx, e.protocol.Timeout, ErrTimeout)
}

// Call sends a request to its partition's leader, and waits for the reply until ctx ends or the
// leader changes. The caller gets ctx from WithTimeout and must cancel it afterward, which stops a
// local leader's work.
func (e *Endpoint[Q, R]) Call(ctx context.Context, request Q) (none R, _ error) {
	target := e.protocol.TargetOf(request)
	if !e.calling.acquire(target, e.protocol.Limits) {
		return none, e.protocol.ErrBusy
	}
	defer e.calling.release(target)

	// The channel is taken first, so that a change just after the lookup closes it.
	changed := e.hub.node.Changed()
	leader := e.hub.awaitLeader(ctx, target.Partition, e.protocol.LeaderWait)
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
	return e.pending.Add(c)
}

// take unregisters a call, and returns nil if it is not registered.
func (e *Endpoint[Q, R]) take(id uint64) *call[Q, R] {
	e.mu.Lock()
	defer e.mu.Unlock()

	c := e.pending.Get(id)
	e.pending.Remove(id)
	return c
}

func (e *Endpoint[Q, R]) send(node int32, m Message[Q, R]) bool {
	b := make([]byte, 0, 128)
	b = binary.BigEndian.AppendUint32(b, uint32(e.hub.Self()))
	b = binary.BigEndian.AppendUint32(b, uint32(node))
	return e.hub.Send(node, e.protocol.Kind, e.protocol.Append(b, m))
}

// receive is the protocol's Receiver.
func (e *Endpoint[Q, R]) receive(from int32, b []byte) error {
	if len(b) < routeBytes {
		return peercall.ErrMalformed
	}
	route := Route{
		Sender: int32(binary.BigEndian.Uint32(b)),
		Target: int32(binary.BigEndian.Uint32(b[4:])),
	}

	if route.Target != e.hub.Self() {
		if !e.hub.Forward(from, route, e.protocol.Kind, b) {
			return peercall.ErrMalformed
		}
		return nil
	}

	m, err := e.protocol.Decode(b[routeBytes:])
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
	if !e.serving.acquire(target, e.protocol.Limits) {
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
