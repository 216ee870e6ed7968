package txncalls

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"sync"
	"sync/atomic"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/coordination"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/txn"
	"github.com/oncemq/oncemq/internal/transaction/txnrules"
)

// Node is the node as a Service sees it. Only Refresh may block.
type Node interface {
	NodeID() int32
	// Topics returns the current metadata, which may be stale.
	Topics() *metadata.View
	// Refresh waits until Topics shows everything that was committed before the call.
	Refresh(ctx context.Context) error
	// Leader returns the newest known leader of a partition. The node is 0 if there is none.
	Leader(topic [16]byte, partition int32) (node int32, term batch.Term)
	// Changed returns a channel that is closed when a result of Leader may next have changed.
	Changed() <-chan struct{}
	// SendTransactionMessage passes a message to Service.Receive on another node, or returns false.
	// A message that it accepts may still be lost.
	SendTransactionMessage(node int32, message []byte) bool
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

var errStopped = errors.New("the node is starting or shutting down")

// Service makes and serves the calls of one node. It exists before the node, whose partitions call
// it while they are opened. It is safe for concurrent use, and only methods with a context block.
type Service struct {
	parts   Parts // set by Start, before any task
	running context.Context
	stop    context.CancelFunc
	tasks   sync.WaitGroup

	calling, serving admission
	orphansAborted   atomic.Int64

	mu      sync.Mutex
	started bool // between Start and Close
	lastID  uint64
	calls   map[uint64]*call // those to other nodes
	// checks has the participants with a check that is due or running. The value says whether it is
	// due.
	checks map[txn.Participant]bool
}

// New returns a Service whose calls fail until Start. It numbers them from a random start, because
// the replies to an earlier process of the node may still arrive.
func New(random io.Reader) (*Service, error) {
	s := &Service{calls: map[uint64]*call{}, checks: map[txn.Participant]bool{}}
	if err := binary.Read(random, binary.BigEndian, &s.lastID); err != nil {
		return nil, fmt.Errorf("number the transaction calls: %w", err)
	}
	s.running, s.stop = context.WithCancel(context.Background())
	return s, nil
}

// Start connects the Service, and runs the checks that were requested so far. It is called once,
// and Close must follow.
func (s *Service) Start(parts Parts) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.parts, s.started = parts, true
	for p := range s.checks {
		s.tasks.Go(func() { s.runChecks(p) })
	}
	s.tasks.Go(s.runScans)
}

// Close ends the calls and checks, and waits for them. Later calls fail.
func (s *Service) Close() {
	s.mu.Lock()
	s.started = false
	s.mu.Unlock()
	s.stop()
	s.tasks.Wait()
}

// spawn runs a task in a goroutine, unless the Service is not running.
func (s *Service) spawn(task func()) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.started {
		s.tasks.Go(task)
	}
	return s.started
}

// Join asks a transactional ID's coordinator for its ongoing transaction. It calls done exactly
// once, on another goroutine and within 3 s. An error is retriable unless txn.IsFatal.
func (s *Service) Join(j txn.Join, done func(txn.Ref, error)) {
	if !s.spawn(func() { done(s.join(j)) }) {
		go done(txn.Ref{}, errStopped)
	}
}

func (s *Service) join(j txn.Join) (txn.Ref, error) {
	ctx, cancel := context.WithTimeoutCause(s.running, callTimeout, errTimeout)
	defer cancel()
	t, err := s.findCoordinators(ctx)
	switch {
	case err != nil:
		return txn.Ref{}, err
	case t == nil: // no coordinator has issued this producer ID
		return txn.Ref{}, txn.ErrProducerID
	}
	to := txn.Participant{Topic: t.ID, Partition: coordination.PartitionOf(j.TransactionalID, len(t.Partitions))}
	r := s.call(ctx, request{kind: kindJoin, to: to, join: j})
	return r.ref, r.err
}

// findCoordinators returns __transaction_state, or nil if confirmed metadata lacks it.
func (s *Service) findCoordinators(ctx context.Context) (*metadata.Topic, error) {
	t, exists := s.parts.Node.Topics().ByName(metadata.TransactionsTopic)
	if !exists {
		if err := s.parts.Node.Refresh(ctx); err != nil {
			return nil, err
		}
		t, _ = s.parts.Node.Topics().ByName(metadata.TransactionsTopic)
	}
	return t, nil
}

// WriteMarker makes one attempt to end a transaction in a participant. It calls done exactly once,
// on another goroutine and within 3 s. The result is nil also if the participant has been deleted,
// and any error is retriable.
func (s *Service) WriteMarker(p txn.Participant, m txn.Marker, done func(error)) {
	if !s.spawn(func() { done(s.writeMarker(p, m)) }) {
		go done(errStopped)
	}
}

func (s *Service) writeMarker(p txn.Participant, m txn.Marker) error {
	ctx, cancel := context.WithTimeoutCause(s.running, callTimeout, errTimeout)
	defer cancel()
	if !s.exists(p) {
		if err := s.parts.Node.Refresh(ctx); err != nil || !s.exists(p) {
			return err
		}
	}
	return s.call(ctx, request{kind: kindMarker, to: p, marker: m}).err
}

func (s *Service) exists(p txn.Participant) bool {
	t, ok := s.parts.Node.Topics().ByID(p.Topic)
	return ok && int(p.Partition) < len(t.Partitions)
}

// execute runs a request on this node.
func (s *Service) execute(ctx context.Context, q request) (r reply) {
	switch q.kind {
	case kindJoin:
		r.ref, r.err = s.parts.Coordinator.Join(ctx, q.join)
	case kindMarker:
		r.err = s.parts.Participants.WriteMarker(ctx, q.to, q.marker)
	case kindOutcomes:
		r.outcomes, r.err = s.parts.Coordinator.Outcomes(ctx, q.to.Partition, q.numbers)
	case kindPause:
		r.token, r.err = s.parts.Coordinator.PauseCommits(ctx, q.to.Partition)
	case kindResume:
		r.err = s.parts.Coordinator.ResumeCommits(ctx, q.to.Partition, q.token)
	}
	return r
}
