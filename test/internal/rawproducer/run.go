package rawproducer

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

const (
	// One connection in newIDOneIn starts with a new producer ID, and one in bumpOneIn of the rest
	// with a new epoch.
	newIDOneIn, bumpOneIn = 6, 6
	// maxIdle limits each wait between bursts, so that a new generation is noticed promptly.
	maxIdle = 10 * time.Millisecond
)

var (
	errDropped       = errors.New("connection dropped by the producer")
	errAbandoned     = errors.New("rejected batch abandoned")
	errNewGeneration = errors.New("new generation")
)

// Run produces until stop is closed and every batch is acknowledged, or until ctx is done. leader
// returns the node that leads the producer's partitions, or -1 if that is unknown.
func (p *Producer) Run(ctx context.Context, stop <-chan struct{}, leader func() int) {
	p.due = time.Now()
	for ctx.Err() == nil {
		if node := leader(); node >= 0 && p.runSession(ctx, stop, node) == nil {
			return
		}
		p.pool.h.Backoff(ctx)
	}
}

// session is one connection to the leader, with side connections for duplicates and ID requests.
type session struct {
	*Producer
	load     *Load
	conn     *rawclient.Client
	side     map[int]sideConn // by node
	inFlight []*Batch         // on conn, oldest first
}

type sideConn struct {
	*rawclient.Client
	close func()
}

// runSession confirms the recent batches and then produces. Its error only says why the session
// ended; violations go to the harness.
func (p *Producer) runSession(ctx context.Context, stop <-chan struct{}, node int) error {
	generation, load := p.pool.Generation.Load(), &p.pool.cfg.Load
	conn, closeConn, err := load.Dial(node)(ctx)
	if err != nil {
		return err
	}
	defer closeConn()
	s := &session{Producer: p, load: load, conn: conn, side: make(map[int]sideConn)}
	defer func() {
		for _, side := range s.side {
			side.close()
		}
	}()
	if err := p.Confirm(conn); err != nil {
		return err
	}
	if err := s.renewID(ctx, generation != p.reported); err != nil {
		return err
	}
	if p.pool.Generation.Load() != generation {
		return errNewGeneration // the process that confirmed the batches may be gone
	}
	if p.reported != generation {
		p.reported = generation
		select {
		case p.pool.CaughtUp <- generation:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return s.produce(ctx, stop)
}

// onAnyNode calls use with a side connection to a random node. It keeps the connection unless use
// fails with an error other than ErrRetry.
func (s *session) onAnyNode(ctx context.Context, use func(*rawclient.Client) error) error {
	node := s.rng.IntN(s.load.Nodes)
	side, ok := s.side[node]
	if !ok {
		var err error
		if side.Client, side.close, err = s.load.Dial(node)(ctx); err != nil {
			return err
		}
		s.side[node] = side
	}
	err := use(side.Client)
	if err != nil && !errors.Is(err, ErrRetry) {
		side.close()
		delete(s.side, node)
	}
	return err
}

// renewID switches to a new producer ID if necessary, and sometimes to a new ID or epoch anyway.
// After a fault it always requests an ID, to check that IDs are not reused. It follows Confirm, so
// no batch is left to retry.
func (s *session) renewID(ctx context.Context, afterFault bool) error {
	required := !s.HasID() || s.mustRenew
	renew := required || s.oneIn(newIDOneIn)
	if renew || afterFault {
		err := s.onAnyNode(ctx, func(conn *rawclient.Client) error {
			id, epoch, err := s.pool.InitProducerID(conn)
			if err == nil && renew {
				s.Begin(id, epoch)
			}
			return err
		})
		if err != nil && (required || afterFault) {
			return err
		}
	}
	if !renew && s.oneIn(bumpOneIn) {
		s.Begin(s.id, s.epoch+1)
	}
	return nil
}

// produce sends new batches, with a random pipeline depth, until stop is closed, a violation is
// reported or the generation changes.
func (s *session) produce(ctx context.Context, stop <-chan struct{}) error {
	depth := 1 + s.rng.IntN(Window)
	for ctx.Err() == nil {
		select {
		case <-stop:
			return s.drainTo(0)
		case <-s.pool.h.Violated():
			return s.drainTo(0)
		default:
		}
		if s.pool.Generation.Load() != s.reported {
			return errors.Join(s.drainTo(0), errNewGeneration)
		}
		if wait := s.throttle(); wait > 0 {
			if err := s.drainTo(0); err != nil {
				return err
			}
			delay.SleepUnless(ctx, min(wait, maxIdle), stop)
			continue
		}
		if err := s.sendNext(ctx); err != nil {
			return err
		}
		if err := s.drainTo(depth - 1); err != nil {
			return err
		}
	}
	return ctx.Err()
}

// throttle returns the time until the next burst is due, or 0 if a batch may be sent now.
func (s *session) throttle() time.Duration {
	if s.load.Interval == 0 || s.batches%s.load.Burst != 0 {
		return 0
	}
	now := time.Now()
	if s.due.After(now) {
		return s.due.Sub(now)
	}
	if !s.load.CatchUp {
		s.due = now
	}
	s.due = s.due.Add(time.Duration(s.load.Burst) * s.load.Interval)
	return 0
}

// sendNext sends a new batch to a random partition, and sometimes drops the connection or sends a
// duplicate. A duplicate is only sent if no other batch for the partition is in flight, because it
// could overtake that batch and be rightly rejected.
func (s *session) sendNext(ctx context.Context) error {
	i := s.rng.IntN(len(s.streams))
	alone := !slices.ContainsFunc(s.inFlight, func(b *Batch) bool { return b.stream == s.streams[i] })
	if alone {
		s.dropIfExpired(s.streams[i])
	}
	b := s.Next(i)
	b.Attempts++
	s.inFlight = append(s.inFlight, b)
	if err := s.conn.SendAll(s.requests(b)...); err != nil {
		return err
	}
	switch {
	case s.oneIn(s.load.DropOneIn):
		return errDropped
	case alone && s.oneIn(s.load.DuplicateOneIn):
		return s.sendDuplicate(ctx, b)
	}
	return nil
}

// sendDuplicate sends a batch that is in flight to a random node. If that node leads, one of the
// two copies is a retry that races with its original, and both must get the same offset. A
// retriable error or an unreachable node means nothing here.
func (s *session) sendDuplicate(ctx context.Context, b *Batch) error {
	err := s.onAnyNode(ctx, func(conn *rawclient.Client) error {
		s.pool.Resent.Add(1)
		b.Attempts++
		b.retrying = true
		if err := conn.SendAll(s.requests(b)...); err != nil {
			return err
		}
		return s.receive(conn, b, Duplicate, failures{})
	})
	if errors.Is(err, ErrInvalidResponse) || errors.Is(err, errLate) {
		return err
	}
	return nil
}

// drainTo checks responses until at most n batches are in flight. After a retriable error it checks
// all remaining responses and returns the error, which ends the session.
func (s *session) drainTo(n int) error {
	for len(s.inFlight) > n {
		b, failed := s.inFlight[0], failures{}
		s.inFlight = s.inFlight[1:]
		err := s.receive(s.conn, b, First, failed)
		switch {
		case err == nil:
			continue
		case errors.Is(err, ErrRejected) && len(s.inFlight) == 0 && b.Attempts == 1 && s.oneIn(s.load.AbandonOneIn):
			// The only attempt was rejected, so the history check requires the batch to be absent.
			b.stream.History.Rejected(b.send)
			s.pool.Abandoned.Add(1)
			s.Begin(-1, -1)
			return errAbandoned
		case errors.Is(err, ErrRetry):
			return errors.Join(err, s.receiveAll(s.conn, s.inFlight, First, failed))
		}
		return err
	}
	return nil
}
