package txncalls

import (
	"context"
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kbin"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/txn"
)

const (
	// callTimeout is above the 2 s for which a coordinator lets a join wait for markers.
	callTimeout = 3 * time.Second
	// leaderWait is the part of callTimeout for which a call waits for an election.
	leaderWait = time.Second
)

var (
	errTimeout       = errors.New("the partition's leader has not responded in time")
	errNoLeader      = errors.New("the partition has no leader")
	errLeaderChanged = errors.New("the partition's leader has changed")
	errUnreachable   = errors.New("the partition's leader is unreachable")
)

// call is a request that waits for its reply.
type call struct {
	request
	leader  leader
	replied chan reply // has capacity 1
}

type leader struct {
	node int32
	term batch.Term
}

func (s *Service) leaderOf(p txn.Participant) (l leader) {
	l.node, l.term = s.parts.Node.Leader(p.Topic, p.Partition)
	return l
}

// call sends a request to its partition's leader, and waits for the reply until ctx ends or the
// leader changes. The caller must cancel ctx afterward, which stops a local leader's work.
func (s *Service) call(ctx context.Context, q request) reply {
	if !s.calling.acquire(q.kind, q.to) {
		return reply{err: errBusy}
	}
	defer s.calling.release(q.kind, q.to)
	changed := s.parts.Node.Changed()
	c := &call{request: q, leader: s.awaitLeader(ctx, q.to), replied: make(chan reply, 1)}
	switch c.leader.node {
	case 0:
		return reply{err: errNoLeader}
	case s.parts.Node.NodeID():
		if !s.spawn(func() { c.replied <- s.execute(ctx, q) }) {
			return reply{err: errStopped}
		}
	default:
		id := s.register(c)
		defer s.take(id)
		if !s.parts.Node.SendTransactionMessage(c.leader.node, q.encode(id)) {
			return reply{err: errUnreachable}
		}
	}
	for {
		select {
		case r := <-c.replied:
			return r
		case <-ctx.Done():
			return reply{err: context.Cause(ctx)}
		case <-changed:
			if changed = s.parts.Node.Changed(); s.leaderOf(q.to) != c.leader {
				return reply{err: errLeaderChanged}
			}
		}
	}
}

// awaitLeader returns a partition's leader, or node 0 if none is known within leaderWait.
func (s *Service) awaitLeader(ctx context.Context, p txn.Participant) leader {
	if l := s.leaderOf(p); l.node != 0 {
		return l
	}
	ctx, cancel := context.WithTimeout(ctx, leaderWait)
	defer cancel()
	for {
		changed := s.parts.Node.Changed()
		if l := s.leaderOf(p); l.node != 0 || ctx.Err() != nil {
			return l
		}
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
}

func (s *Service) register(c *call) (id uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lastID++
	s.calls[s.lastID] = c
	return s.lastID
}

// take unregisters a call, and returns nil if it is not registered.
func (s *Service) take(id uint64) *call {
	s.mu.Lock()
	defer s.mu.Unlock()
	c := s.calls[id]
	delete(s.calls, id)
	return c
}

// Receive handles a message of another node, which it does not retain. It returns an error if the
// message is malformed. respond sends a message back, and must not block.
func (s *Service) Receive(from int32, message []byte, respond func([]byte)) error {
	d := decoder{Reader: kbin.Reader{Src: message}}
	k, id := d.header()
	if k == kindReply {
		r := d.reply()
		if !d.complete() {
			return errMalformed
		}
		return s.deliver(from, id, r)
	}
	q := d.request(k)
	if !d.complete() {
		return errMalformed
	}
	s.serve(q, func(r reply) { respond(r.encode(id)) })
	return nil
}

func (s *Service) deliver(from int32, id uint64, r reply) error {
	switch c := s.take(id); {
	case c == nil: // the reply is late
	case c.leader.node != from || !r.answers(c.request):
		c.replied <- reply{err: errMalformed}
		return errMalformed
	default:
		c.replied <- r
	}
	return nil
}

// serve runs the request of another node, and calls done exactly once.
func (s *Service) serve(q request, done func(reply)) {
	if !s.serving.acquire(q.kind, q.to) {
		done(reply{err: errBusy})
		return
	}
	finish := func(r reply) {
		s.serving.release(q.kind, q.to)
		done(r)
	}
	started := s.spawn(func() {
		ctx, cancel := context.WithTimeoutCause(s.running, callTimeout, errTimeout)
		defer cancel()
		finish(s.execute(ctx, q))
	})
	if !started {
		finish(reply{err: errStopped})
	}
}
