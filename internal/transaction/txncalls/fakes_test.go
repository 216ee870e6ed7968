package txncalls

import (
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/leadercall"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/txn"
	"github.com/oncemq/oncemq/internal/transaction/txnrules"
)

var (
	paymentsID, stateID = metadata.ID{1}, metadata.ID{2}
	errInjected         = errors.New("injected failure")
)

// partitionCount is that of both topics.
const partitionCount = 8

func payments(i int32) txn.Participant    { return txn.Participant{Topic: paymentsID, Partition: i} }
func coordinator(i int32) txn.Participant { return txn.Participant{Topic: stateID, Partition: i} }

type leader struct {
	node int32
	term batch.Term
}

// world is a cluster of two nodes. At first, node 1 leads the topic payments, and node 2 leads
// __transaction_state. Change its fields only within set.
type world struct {
	t        *testing.T
	services [3]*Service // by node ID
	hubs     [3]*leadercall.Hub

	mu              sync.Mutex
	changed         chan struct{}
	view, confirmed *metadata.View // confirmed is nil if Refresh fails
	leaders         map[txn.Participant]leader
	hung            map[txn.Participant]bool // their requests end only with the context
	lose            bool                     // messages
	sent            [][]byte

	joinErr  error
	joins    []txn.Join
	outcomes map[txn.Number]txn.Outcome
	onQuery  func() // runs with mu held
	queries  int
	open     map[txn.Participant][]txn.Open
	markers  []txn.Marker
}

// viewOf returns metadata that has the topics with these IDs.
func viewOf(t *testing.T, ids ...metadata.ID) *metadata.View {
	s := metadata.New()
	commands := []metadata.Command{
		&metadata.CreateCluster{ID: metadata.ID{9}, FirstProducerIDBlock: 1},
		&metadata.RegisterNode{Node: 1, Host: "a", Port: 1, Nonce: metadata.ID{9}},
	}
	for _, id := range ids {
		name := map[metadata.ID]string{paymentsID: "payments", stateID: metadata.TransactionsTopic}[id]
		commands = append(commands, &metadata.CreateTopic{Name: name, ID: id, Partitions: slices.Repeat([][]int32{{1}}, partitionCount)})
	}
	for _, c := range commands {
		if r, err := s.Apply(metadata.Encode(c)); err != nil || r.Rejected != nil {
			t.Fatal(err, r.Rejected)
		}
	}
	return s.View()
}

// inWorld runs a test in virtual time, with the Services of these nodes started.
func inWorld(t *testing.T, test func(*testing.T, *world), started ...int32) {
	synctest.Test(t, func(t *testing.T) {
		view := viewOf(t, paymentsID, stateID)
		w := &world{
			t: t, changed: make(chan struct{}), view: view, confirmed: view, leaders: map[txn.Participant]leader{},
			hung: map[txn.Participant]bool{}, outcomes: map[txn.Number]txn.Outcome{}, open: map[txn.Participant][]txn.Open{},
		}
		for i := range int32(partitionCount) {
			w.leaders[payments(i)], w.leaders[coordinator(i)] = leader{1, 1}, leader{2, 1}
		}
		for id := 1; id <= 2; id++ {
			n := fakeNode{w, int32(id)}
			w.hubs[id] = leadercall.NewHub()
			w.hubs[id].Attach(n, n)

			var err error
			if w.services[id], err = New(w.hubs[id], rand.NewChaCha8([32]byte{byte(id)})); err != nil {
				t.Fatal(err)
			}
			defer w.services[id].Close()
		}
		for _, id := range started {
			w.start(id)
		}
		test(t, w)
	})
}

func (w *world) start(id int32) {
	n := fakeNode{w, id}
	w.services[id].Start(Parts{n, n, n})
}

// set changes or reads the world while the Services are idle, and lets them react.
func (w *world) set(change func()) {
	synctest.Wait()
	w.mu.Lock()
	change()
	close(w.changed)
	w.changed = make(chan struct{})
	w.mu.Unlock()
	synctest.Wait()
}

func (w *world) pass(d time.Duration) {
	<-time.After(d)
	synctest.Wait()
}

// result is how a call has ended.
type result struct {
	ref  txn.Ref
	err  error
	took time.Duration
}

func (w *world) join(from int32, j txn.Join) <-chan result {
	began, results := time.Now(), make(chan result, 1)
	w.services[from].Join(j, func(ref txn.Ref, err error) {
		results <- result{ref, err, time.Since(began)}
		close(results) // a second call panics
	})
	return results
}

func (w *world) mark(from int32, p txn.Participant, m txn.Marker) <-chan result {
	began, results := time.Now(), make(chan result, 1)
	w.services[from].WriteMarker(p, m, func(err error) {
		results <- result{err: err, took: time.Since(began)}
		close(results)
	})
	return results
}

// fakeNode implements all Parts, and what a leadercall.Hub needs.
type fakeNode struct {
	*world
	id int32
}

func (w *world) lock() (unlock func()) {
	w.mu.Lock()
	return w.mu.Unlock
}

func (n fakeNode) NodeID() int32        { return n.id }
func (n fakeNode) Events() *slog.Logger { return slog.New(slog.DiscardHandler) }

func (n fakeNode) Topics() *metadata.View {
	defer n.lock()()
	return n.view
}

func (n fakeNode) Refresh(context.Context) error {
	defer n.lock()()
	if n.confirmed == nil {
		return errInjected
	}
	n.view = n.confirmed
	return nil
}

func (n fakeNode) Leader(topic [16]byte, partition int32) (int32, batch.Term) {
	defer n.lock()()
	l := n.leaders[txn.Participant{Topic: topic, Partition: partition}]
	return l.node, l.term
}

func (n fakeNode) Changed() <-chan struct{} {
	defer n.lock()()
	return n.changed
}

func (n fakeNode) NextHop(to int32) int32 { return to }

func (n fakeNode) Send(to int32, kind leadercall.Kind, message []byte) bool {
	n.mu.Lock()
	n.sent = append(n.sent, message)
	lose := n.lose
	n.mu.Unlock()

	if !lose {
		if err := n.hubs[to].Receive(n.id, kind, message); err != nil {
			n.t.Error(err)
		}
	}
	return true
}

func (n fakeNode) Call(context.Context, int32, uint8, []byte) ([]byte, error) {
	return nil, errors.ErrUnsupported
}

// reach fails unless the node leads a partition that does not hang.
func (n fakeNode) reach(ctx context.Context, p txn.Participant) error {
	n.mu.Lock()
	hung, leads := n.hung[p], n.leaders[p].node == n.id
	n.mu.Unlock()
	if hung {
		<-ctx.Done()
		return context.Cause(ctx)
	}
	if !leads {
		return errInjected
	}
	return nil
}

func (n fakeNode) Join(ctx context.Context, j txn.Join) (txn.Ref, error) {
	if err := n.reach(ctx, coordinatorOf(j)); err != nil {
		return txn.Ref{}, err
	}
	defer n.lock()()
	if n.joins = append(n.joins, j); n.joinErr != nil {
		return txn.Ref{}, n.joinErr
	}
	return txn.Ref{Number: 1<<63 + txn.Number(j.ID), Coordinator: coordinatorOf(j).Partition}, nil
}

func (n fakeNode) Outcomes(ctx context.Context, partition int32, numbers []txn.Number) (outcomes []txn.Outcome, _ error) {
	if err := n.reach(ctx, coordinator(partition)); err != nil {
		return nil, err
	}
	defer n.lock()()
	if n.queries++; n.onQuery != nil {
		n.onQuery()
	}
	for _, number := range numbers {
		outcomes = append(outcomes, n.outcomes[number])
	}
	return outcomes, nil
}

func (n fakeNode) PauseCommits(ctx context.Context, partition int32) (txnrules.PauseToken, error) {
	return txnrules.PauseToken(100 + partition), n.reach(ctx, coordinator(partition))
}

func (n fakeNode) ResumeCommits(ctx context.Context, partition int32, token txnrules.PauseToken) error {
	if token != txnrules.PauseToken(100+partition) {
		return txnrules.ErrPauseLapsed
	}
	return n.reach(ctx, coordinator(partition))
}

func (n fakeNode) WriteMarker(ctx context.Context, p txn.Participant, m txn.Marker) error {
	if err := n.reach(ctx, p); err != nil {
		return err
	}
	defer n.lock()()
	n.markers = append(n.markers, m)
	n.open[p] = slices.DeleteFunc(n.open[p], func(o txn.Open) bool { return o.Number == m.Number })
	return nil
}

func (n fakeNode) OpenTransactions(ctx context.Context, p txn.Participant) ([]txn.Open, error) {
	if err := n.reach(ctx, p); err != nil {
		return nil, err
	}
	defer n.lock()()
	return slices.Clone(n.open[p]), nil
}

func (n fakeNode) HasOpen(p txn.Participant) bool {
	defer n.lock()()
	return n.leaders[p].node == n.id && len(n.open[p]) > 0
}
