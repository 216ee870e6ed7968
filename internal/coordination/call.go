package coordination

import "context"

// Cancel holds up to two channels. Closing either ends a wait for a shard, but not the request.
type Cancel [2]<-chan struct{}

// Handler executes a request on the shard's goroutine. It calls respond once on that goroutine,
// then or later.
type Handler[A any] func(now Time, respond func(A))

// Execute runs a request on a shard and waits for the response, which is held until the records
// produced before respond are committed. needsReadIndex reports whether a response must also wait
// for a ReadIndex round. That applies to reads, and to rejections, which can make a client discard
// its state.
//
// The error is ErrNotCoordinator if the shard is discarded or ctx ends. The request may then have
// run, or may still run.
func Execute[A any](ctx context.Context, s *Shard, needsReadIndex func(A) bool, handle Handler[A]) (A, error) {
	p, err := Start(s, Cancel{ctx.Done()}, needsReadIndex, handle)
	if err != nil {
		return *new(A), err
	}
	return p.Await()
}

// Pending is a request that was queued for a shard.
type Pending[A any] struct {
	shard  *Shard
	cancel Cancel
	taken  chan struct{} // closed when the handler has returned
	reply  chan A
}

// Start is the first half of Execute. It blocks only while the shard's queue is full.
func Start[A any](s *Shard, cancel Cancel, needsReadIndex func(A) bool, handle Handler[A]) (Pending[A], error) {
	// The reply has a buffer, so the shard does not wait for a caller that has given up.
	p := Pending[A]{shard: s, cancel: cancel, taken: make(chan struct{}), reply: make(chan A, 1)}

	request := func(now Time) {
		respond := func(a A) {
			s.hold(response{send: func() { p.reply <- a }, needsReadIndex: needsReadIndex(a)})
		}
		handle(now, respond)
		close(p.taken)
	}

	select {
	case s.queue <- request:
		return p, nil
	case <-s.ctx.Done():
	case <-cancel[0]:
	case <-cancel[1]:
	}
	return p, ErrNotCoordinator
}

// Taken waits until the handler has returned.
func (p Pending[A]) Taken() error {
	_, err := Receive(p.shard, p.cancel, p.taken)
	return err
}

// Await returns the response.
func (p Pending[A]) Await() (A, error) { return Receive(p.shard, p.cancel, p.reply) }

// Receive waits for a value. It returns ErrNotCoordinator if the shard is discarded or the wait is
// canceled first.
func Receive[A any](s *Shard, cancel Cancel, from <-chan A) (A, error) {
	select {
	case a := <-from:
		return a, nil
	case <-s.ctx.Done():
	case <-cancel[0]:
	case <-cancel[1]:
	}

	select {
	case a := <-from: // the value raced with the cancellation
		return a, nil
	default:
		return *new(A), ErrNotCoordinator
	}
}
