package coordinator

import (
	"github.com/oncemq/oncemq/internal/consumergroup/consumer"
	"github.com/oncemq/oncemq/internal/consumergroup/store"
)

// Caller describes the sender of a request. Closing either channel cancels the wait, but not the
// request.
type Caller struct {
	Stopping, Aborted <-chan struct{}
	// Taken, if not nil, is called once the request's memory is no longer needed. The response may
	// take minutes longer during a rebalance.
	Taken func()
	// Large, if not nil, is called at most once, before a read gathers more than a few thousand
	// groups, members or offsets that the request does not name. It may block to limit memory, and
	// returns false to cancel the request.
	Large func() bool
}

// handler executes a request on the shard's goroutine, and calls respond once, then or later.
type handler[A any] func(g *consumer.Groups, now store.Time, respond func(A))

// pending is a request that was queued for a shard.
type pending[A any] struct {
	shard *shard
	taken chan struct{} // closed when the handler has returned
	reply chan A
}

// execute runs a request on its group's shard, as returned by find, and waits for the response.
func execute[A any](find func(string) (*shard, error), caller Caller, groupID string, needsReadIndex func(A) bool, handle handler[A]) (A, error) {
	s, err := find(groupID)
	if err != nil {
		return *new(A), err
	}
	return executeOn(s, caller, needsReadIndex, handle)
}

func executeOn[A any](s *shard, caller Caller, needsReadIndex func(A) bool, handle handler[A]) (A, error) {
	p, err := start(s, caller, needsReadIndex, handle)
	if err != nil {
		return *new(A), err
	}
	if caller.Taken != nil {
		if _, err := receive(s, caller, p.taken); err == nil {
			caller.Taken()
		}
	}
	return p.await(caller)
}

// start queues a request. needsReadIndex reports whether a response must wait for a ReadIndex
// round. That applies to reads, and to rejections, which can make a client discard its state.
func start[A any](s *shard, caller Caller, needsReadIndex func(A) bool, handle handler[A]) (pending[A], error) {
	p := pending[A]{s, make(chan struct{}), make(chan A, 1)}
	q := func(s *shard, now store.Time) {
		handle(s.groups, now, func(a A) { s.hold(response{send: func() { p.reply <- a }, needsReadIndex: needsReadIndex(a)}) })
		close(p.taken)
	}
	select {
	case s.queue <- q:
		return p, nil
	case <-s.ended:
	case <-caller.Stopping:
	case <-caller.Aborted:
	}
	return p, ErrNotCoordinator
}

// await returns the response.
func (p pending[A]) await(caller Caller) (A, error) { return receive(p.shard, caller, p.reply) }

// receive waits for a value from a shard. After an error the request may still run.
func receive[A any](s *shard, caller Caller, from <-chan A) (A, error) {
	select {
	case a := <-from:
		return a, nil
	case <-s.ended:
	case <-caller.Stopping:
	case <-caller.Aborted:
	}
	select {
	case a := <-from: // the value raced with the cancellation
		return a, nil
	default:
		return *new(A), ErrNotCoordinator
	}
}
