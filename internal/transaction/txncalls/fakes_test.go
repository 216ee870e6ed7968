package txncalls

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/leadercall"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/txn"
	"github.com/oncemq/oncemq/internal/testutil/callnet"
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

// world is a cluster of two nodes. At first, node 1 leads the topic payments, and node 2 leads
// __transaction_state. Change its fields only within set.
type world struct {
	t        *testing.T
	services [3]*Service // by node ID
	net      *callnet.Net

	mu              sync.Mutex
	view, confirmed *metadata.View           // confirmed is nil if Refresh fails
	hung            map[txn.Participant]bool // their requests end only with the context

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
			t: t, net: callnet.New(t), view: view, confirmed: view,
			hung: map[txn.Participant]bool{}, outcomes: map[txn.Number]txn.Outcome{}, open: map[txn.Participant][]txn.Open{},
		}
		for i := range int32(partitionCount) {
			w.net.Lead(partitionID(payments(i)), 1, 1)
			w.net.Lead(partitionID(coordinator(i)), 2, 1)
		}
		for id := int32(1); id <= 2; id++ {
			hub := leadercall.NewHub()
			n := w.net.Connect(id, hub)
			hub.Attach(n, n, 0)
			w.services[id] = New(hub)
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

// fakeNode implements all Parts.
type fakeNode struct {
	*world
	id int32
}

func (w *world) lock() (unlock func()) {
	w.mu.Lock()
	return w.mu.Unlock
}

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

// reach fails unless the node leads a partition that does not hang.
func (n fakeNode) reach(ctx context.Context, p txn.Participant) error {
	n.mu.Lock()
	hung, leads := n.hung[p], n.net.LeaderOf(partitionID(p)) == n.id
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
	return n.net.LeaderOf(partitionID(p)) == n.id && len(n.open[p]) > 0
}
