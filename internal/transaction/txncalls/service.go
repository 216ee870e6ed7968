package txncalls

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"

	"github.com/oncemq/oncemq/internal/cluster/leadercall"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/coordination"
	"github.com/oncemq/oncemq/internal/kafka/txn"
	"github.com/oncemq/oncemq/internal/transaction/txnrules"
)

// Node is the node as a Service sees it. Only Refresh may block.
type Node interface {
	// Topics returns the current metadata, which may be stale.
	Topics() *metadata.View
	// Refresh waits until Topics shows everything that was committed before the call.
	Refresh(ctx context.Context) error
	// Events returns a logger that does not block and summarizes bursts.
	Events() *slog.Logger
}

// Coordinator is the node's transaction coordinator. Its methods return soon after ctx has ended.
type Coordinator interface {
	Join(ctx context.Context, j txn.Join) (txn.Ref, error)
	Outcomes(ctx context.Context, partition int32, numbers []txn.Number) ([]txn.Outcome, error)
	PauseCommits(ctx context.Context, partition int32) (txnrules.PauseToken, error)
	ResumeCommits(ctx context.Context, partition int32, token txnrules.PauseToken) error
}

// Participants are the node's partitions. Their methods return soon after ctx has ended, and fail
// unless the node leads the partition.
type Participants interface {
	// WriteMarker returns once the transaction is not open in the partition's committed state.
	WriteMarker(ctx context.Context, p txn.Participant, m txn.Marker) error
	OpenTransactions(ctx context.Context, p txn.Participant) ([]txn.Open, error)
	// HasOpen reports whether the node leads a partition that has an open transaction. It does not
	// block.
	HasOpen(p txn.Participant) bool
}

// Parts are what a Service connects.
type Parts struct {
	Node         Node
	Coordinator  Coordinator
	Participants Participants
}

// Service makes and serves the calls of one node. It exists before the node, whose partitions call
// it while they are opened. It is safe for concurrent use, and only methods with a context block.
type Service struct {
	parts Parts // set by Start, before any task
	hub   *leadercall.Hub
	calls *leadercall.Endpoint[request, reply]

	orphansAborted atomic.Int64

	mu sync.Mutex
	// checks has the participants with a check that is due or running. The value says whether it is
	// due.
	checks map[txn.Participant]bool
}

// New registers a Service with the Hub of a node that is not open yet. Its calls fail until Start.
func New(hub *leadercall.Hub) *Service {
	s := &Service{hub: hub, checks: map[txn.Participant]bool{}}
	s.calls = leadercall.NewEndpoint(hub, protocol, s.execute)
	return s
}

// Start connects the Service, and runs the checks that were requested so far. It is called once,
// and Close must follow.
func (s *Service) Start(parts Parts) {
	// Without the lock, a concurrent Check could give its partition a second goroutine.
	s.mu.Lock()
	defer s.mu.Unlock()

	s.parts = parts
	s.calls.Start()

	for p := range s.checks {
		s.calls.Go(func() { s.runChecks(p) })
	}
	s.calls.Go(s.runScans)
}

// Close ends the calls and checks, and waits for them. Later calls fail.
func (s *Service) Close() { s.calls.Close() }

// Join asks a transactional ID's coordinator for its ongoing transaction. It calls done exactly
// once, on another goroutine and within 3 s. An error is retriable unless txn.IsFatal.
func (s *Service) Join(j txn.Join, done func(txn.Ref, error)) {
	if !s.calls.Go(func() { done(s.join(j)) }) {
		go done(txn.Ref{}, leadercall.ErrStopped)
	}
}

func (s *Service) join(j txn.Join) (txn.Ref, error) {
	ctx, cancel := s.calls.WithTimeout(s.calls.Running())
	defer cancel()

	topic, err := s.findCoordinators(ctx)
	if err != nil {
		return txn.Ref{}, err
	}
	if topic == nil { // no coordinator has issued this producer ID
		return txn.Ref{}, txn.ErrProducerID
	}

	coordinator := txn.Participant{
		Topic:     topic.ID,
		Partition: coordination.PartitionOf(j.TransactionalID, len(topic.Partitions)),
	}
	r, err := s.calls.Call(ctx, request{op: opJoin, to: coordinator, join: j})
	return r.ref, err
}

// findCoordinators returns __transaction_state, or nil if confirmed metadata lacks it.
func (s *Service) findCoordinators(ctx context.Context) (*metadata.Topic, error) {
	if topic, exists := s.parts.Node.Topics().ByName(metadata.TransactionsTopic); exists {
		return topic, nil
	}

	// Callers fail a producer or abort its transaction if the topic is missing, and this node's
	// metadata may only be behind.
	if err := s.parts.Node.Refresh(ctx); err != nil {
		return nil, err
	}
	topic, _ := s.parts.Node.Topics().ByName(metadata.TransactionsTopic)
	return topic, nil
}

// WriteMarker makes one attempt to end a transaction in a participant. It calls done exactly once,
// on another goroutine and within 3 s. The result is nil also if the participant has been deleted,
// and any error is retriable.
func (s *Service) WriteMarker(p txn.Participant, m txn.Marker, done func(error)) {
	if !s.calls.Go(func() { done(s.writeMarker(p, m)) }) {
		go done(leadercall.ErrStopped)
	}
}

func (s *Service) writeMarker(p txn.Participant, m txn.Marker) error {
	ctx, cancel := s.calls.WithTimeout(s.calls.Running())
	defer cancel()

	// A deleted partition needs no marker. Only confirmed metadata tells it from a new one that
	// this node has not heard of yet.
	if !s.exists(p) {
		if err := s.parts.Node.Refresh(ctx); err != nil {
			return err
		}
		if !s.exists(p) {
			return nil
		}
	}

	_, err := s.calls.Call(ctx, request{op: opMarker, to: p, marker: m})
	return err
}

func (s *Service) exists(p txn.Participant) bool {
	t, ok := s.parts.Node.Topics().ByID(p.Topic)
	return ok && int(p.Partition) < len(t.Partitions)
}

// execute runs a request on this node.
func (s *Service) execute(ctx context.Context, q request) (r reply, err error) {
	switch q.op {
	case opJoin:
		r.ref, err = s.parts.Coordinator.Join(ctx, q.join)
	case opMarker:
		err = s.parts.Participants.WriteMarker(ctx, q.to, q.marker)
	case opOutcomes:
		r.outcomes, err = s.parts.Coordinator.Outcomes(ctx, q.to.Partition, q.numbers)
	case opPause:
		r.token, err = s.parts.Coordinator.PauseCommits(ctx, q.to.Partition)
	case opResume:
		err = s.parts.Coordinator.ResumeCommits(ctx, q.to.Partition, q.token)
	}
	return r, err
}
