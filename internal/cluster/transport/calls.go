package transport

import (
	"context"
	"encoding/binary"
	"errors"
	"maps"
	"slices"
	"sync"

	"github.com/oncemq/oncemq/internal/base/fields"
)

const (
	// callsMax limits the concurrent calls served for one peer; further calls are rejected. It
	// leaves room for calls that the peer relays for other nodes.
	callsMax = 64
	// pendingCallsMax limits the calls that await a reply from one peer.
	pendingCallsMax = 1024
	// errorTextMax limits the text of a RemoteError, in bytes.
	errorTextMax = 4 * kib
)

// reply is the result of a call.
type reply struct {
	body []byte
	err  error
}

// callsOut tracks the calls that await a reply on a dialed control connection.
type callsOut struct {
	mu      sync.Mutex
	waiting map[uint64]chan reply // nil once the connection is closed
	last    uint64
}

// add registers a call and returns its ID and reply channel.
func (o *callsOut) add() (uint64, chan reply, error) {
	o.mu.Lock()
	defer o.mu.Unlock()

	switch {
	case o.waiting == nil:
		return 0, nil, ErrNotConnected
	case len(o.waiting) >= pendingCallsMax:
		return 0, nil, ErrBusy
	}

	o.last++
	response := make(chan reply, 1)
	o.waiting[o.last] = response
	return o.last, response, nil
}

// end completes a call, unless it is already complete.
func (o *callsOut) end(id uint64, r reply) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if response := o.waiting[id]; response != nil {
		delete(o.waiting, id)
		response <- r
	}
}

func (o *callsOut) failAll() {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, id := range slices.Sorted(maps.Keys(o.waiting)) {
		o.waiting[id] <- reply{err: ErrNotConnected}
	}
	o.waiting = nil
}

// call sends a call and waits for its reply.
func (c *connection) call(ctx context.Context, method uint8, body []byte) ([]byte, error) {
	id, response, err := c.outgoing.add()
	if err != nil {
		return nil, err
	}

	head := append(binary.BigEndian.AppendUint64(nil, id), method)
	switch c.queue.push(item{kind: kindCall, head: head, body: body, size: itemBytes + len(body)}) {
	case queueFull:
		c.outgoing.end(id, reply{err: ErrBusy})
	case queueClosed:
		c.outgoing.end(id, reply{err: ErrNotConnected})
	}

	// A failed push has ended the call, so its error arrives like any reply.
	select {
	case r := <-response:
		return r.body, r.err
	case <-ctx.Done():
		c.outgoing.end(id, reply{})

		// If the queue has no room for the cancellation, the peer completes the call.
		c.queue.push(item{kind: kindCancel, head: head[:8:8], size: itemBytes})
		return nil, context.Cause(ctx)
	}
}

func (c *connection) receiveReply(head, body []byte) error {
	f := fields.NewReader(head)
	id := f.Uint64()
	failed := f.Uint8()
	if !f.Done() {
		return errMessage
	}

	r := reply{body: body}
	if failed != 0 {
		r = reply{err: &RemoteError{string(body[:min(len(body), errorTextMax)])}}
	}

	c.outgoing.end(id, r)
	return nil
}

// callsIn tracks the calls being served.
type callsIn struct {
	mu      sync.Mutex
	running map[uint64]context.CancelFunc
}

// add returns false if a call with this ID is already being served.
func (i *callsIn) add(id uint64, cancel context.CancelFunc) bool {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.running[id] != nil {
		return false
	}
	i.running[id] = cancel
	return true
}

func (i *callsIn) end(id uint64) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if cancel := i.running[id]; cancel != nil {
		delete(i.running, id)
		cancel()
	}
}

func (i *callsIn) cancelAll() {
	i.mu.Lock()
	defer i.mu.Unlock()
	for _, id := range slices.Sorted(maps.Keys(i.running)) {
		i.running[id]()
	}
}

var errDuplicateCall = errors.New("duplicate call id")

// receiveCall serves a call on a new goroutine. Its slot is released once the reply is written.
func (c *connection) receiveCall(head, body []byte) error {
	f := fields.NewReader(head)
	id := f.Uint64()
	method := f.Uint8()
	if !f.Done() {
		return errMessage
	}

	// The reader must not wait for a slot, because heartbeats arrive on the same connection.
	select {
	case c.p.slots <- struct{}{}:
	default:
		c.reply(id, nil, ErrBusy, false)
		return nil
	}

	t := c.p.t
	ctx, cancel := context.WithCancel(t.ctx)
	if !c.incoming.add(id, cancel) {
		cancel()
		<-c.p.slots
		return errDuplicateCall
	}

	t.running.Go(func() {
		response, err := t.config.Handler.Call(ctx, c.p.id, method, body)
		c.incoming.end(id)
		c.reply(id, response, err, true)
	})
	return nil
}

func (c *connection) receiveCancel(head []byte) error {
	f := fields.NewReader(head)
	id := f.Uint64()
	if !f.Done() {
		return errMessage
	}
	c.incoming.end(id)
	return nil
}

func (c *connection) reply(id uint64, body []byte, err error, slot bool) {
	if err == nil && len(body) > callMax {
		err = ErrTooLarge
	}

	failed := byte(0)
	if err != nil {
		failed = 1
		body = []byte(err.Error())
		body = body[:min(len(body), errorTextMax)]
	}
	i := item{
		kind: kindReply,
		head: append(binary.BigEndian.AppendUint64(nil, id), failed),
		body: body,
		size: itemBytes + len(body),
		slot: slot,
	}
	if c.queue.push(i) != queued {
		c.release(i)
	}
}
