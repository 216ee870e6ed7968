package coordinator

import (
	"cmp"
	"errors"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/consumergroup/classic"
	"github.com/oncemq/oncemq/internal/consumergroup/consumer"
	"github.com/oncemq/oncemq/internal/consumergroup/store"
	"github.com/oncemq/oncemq/internal/kafka/txn"
)

// fakeTransactions is a transaction coordinator whose replies the test controls.
type fakeTransactions struct {
	mu      sync.Mutex
	number  txn.Number // of the ongoing transaction
	err     error
	delayed bool     // keep the replies in replies
	replies []func() // each with the result at the time of its call
	joins   []txn.Join
	checks  int
}

func (f *fakeTransactions) Join(j txn.Join, done func(txn.Ref, error)) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.joins = append(f.joins, j)
	ref, err := txn.Ref{Number: f.number, Coordinator: 4}, f.err
	f.replies = append(f.replies, func() { done(ref, err) })
	if !f.delayed {
		done(ref, err)
	}
}

func (f *fakeTransactions) Check(txn.Participant) { f.set(func() { f.checks++ }) }

func (f *fakeTransactions) set(change func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	change()
}

// delayCommit starts a commit whose join has no reply yet. finish delivers it and returns the
// result.
func (f *fakeTransactions) delayCommit(n *fakeNode, offset int64) (finish func() error) {
	f.set(func() { f.delayed = true })
	commit := new(call).run(func() error { return n.commitPending(producer, offset) })
	var reply func()
	f.set(func() { f.delayed, reply = false, f.replies[len(f.replies)-1] })
	return func() error {
		reply()
		synctest.Wait()
		return commit.err
	}
}

func (f *fakeTransactions) wantCalls(t *testing.T, joins, checks int) {
	t.Helper()
	synctest.Wait()
	f.mu.Lock()
	defer f.mu.Unlock()
	if len(f.joins) != joins || f.checks != checks {
		t.Errorf("%d joins and %d checks, want %d and %d", len(f.joins), f.checks, joins, checks)
	}
}

var (
	producer  = txn.Join{Writer: txn.Writer{TransactionalID: "id", Add: true}, Pair: txn.Pair{ID: 2, Epoch: 3}}
	nonMember = store.Membership{Group: "g", Generation: -1}
)

// withTransactions runs a test on two nodes, of which a leads. Transaction 1 is ongoing.
func withTransactions(t *testing.T, test func(t *testing.T, a, b *fakeNode, f *fakeTransactions)) {
	f := &fakeTransactions{number: 1}
	withinElected(t, 2, Config{Transactions: f}, func(t *testing.T, c *cluster) { test(t, c.nodes[0], c.nodes[1], f) })
}

func (n *fakeNode) commitPendingAs(j txn.Join, m store.Membership, topic metadata.ID, offset int64) error {
	rows, err := n.groups.CommitTransactional(Caller{}, j, m, []store.Commit{{
		Partition: store.Partition{Topic: "t"}, Offset: store.Offset{TopicID: topic, Offset: offset},
	}})
	return cmp.Or(err, errors.Join(rows...))
}

func (n *fakeNode) commitPending(j txn.Join, offset int64) error {
	return n.commitPendingAs(j, nonMember, oldTopic, offset)
}

// The outcomes that writeMarker takes.
const commitMarker, abortMarker = true, false

func (n *fakeNode) writeMarker(number txn.Number, commit bool) error {
	return n.groups.WriteMarker(n.t.Context(), 0, txn.Marker{ProducerID: producer.ID, Number: number, Commit: commit})
}

func wantError(t *testing.T, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Fatalf("error = %v, want %v", err, want)
	}
}

// wantState checks the committed offset of "g", and the numbers of the open transactions.
func wantState(t *testing.T, n *fakeNode, offset int64, numbers ...txn.Number) {
	t.Helper()
	wantOffset(t, n, offset)
	var want []txn.Open
	for _, number := range numbers {
		want = append(want, txn.Open{Pair: producer.Pair, Ref: txn.Ref{Number: number, Coordinator: 4}})
	}
	open, err := n.groups.OpenTransactions(t.Context(), 0)
	r := n.groups.Committed(Caller{}, []OffsetQuery{{Group: "g", Partitions: []store.Partition{{Topic: "t"}}, Stable: true}})[0]
	if err = cmp.Or(err, r.Err); err != nil || !slices.Equal(open, want) || r.Value[0].Unstable != (len(want) > 0) {
		t.Fatalf("open transactions = %v, stable offsets = %v, error = %v; want %v", open, r.Value, err, want)
	}
}

func TestLateAndRepeatedMarkersAreHarmless(t *testing.T) {
	withTransactions(t, func(t *testing.T, n, _ *fakeNode, f *fakeTransactions) {
		wantError(t, n.commitPending(producer, 10), nil)
		wantState(t, n, -1, 1)
		wantError(t, n.writeMarker(1, commitMarker), nil)
		wantState(t, n, 10)
		f.set(func() { f.number = 2 })
		wantError(t, n.commitPending(producer, 20), nil)
		size := n.size()
		wantError(t, errors.Join(n.writeMarker(1, commitMarker), n.writeMarker(1, abortMarker)), nil)
		wantState(t, n, 10, 2)
		if n.size() != size {
			t.Errorf("repeated markers wrote %d bytes", n.size()-size)
		}
		wantError(t, n.writeMarker(2, abortMarker), nil)
		wantState(t, n, 10)
	})
}

// Only the transactional ID and pair that the coordinator has confirmed may skip the join.
func TestOpenTransactionNeedsNoJoin(t *testing.T) {
	withTransactions(t, func(t *testing.T, n, _ *fakeNode, f *fakeTransactions) {
		wantError(t, n.commitPending(producer, 10), nil)
		if want := (txn.Join{Writer: producer.Writer, Pair: producer.Pair, Participant: txn.Participant{Topic: [16]byte{9}}}); f.joins[0] != want {
			t.Errorf("join = %+v, want %+v", f.joins[0], want)
		}
		f.set(func() { f.err = txn.ErrFenced })
		wantError(t, n.commitPending(producer, 11), nil)
		otherID, otherEpoch := producer, producer
		otherID.TransactionalID, otherEpoch.Epoch = "other", 2
		wantError(t, n.commitPending(otherID, 12), txn.ErrFenced)
		wantError(t, n.commitPending(otherEpoch, 13), txn.ErrFenced)
		f.set(func() { f.err = ErrNotCoordinator }) // of the transaction, which must not pass for this group's
		if err := n.commitPending(otherID, 14); !errors.Is(err, ErrLoading) || errors.Is(err, ErrNotCoordinator) {
			t.Errorf("after a failed join: %v, want only ErrLoading", err)
		}
		f.wantCalls(t, 4, 0)
		wantError(t, n.writeMarker(1, commitMarker), nil)
		wantState(t, n, 11)
	})
}

func TestMarkerVoidsTheReplyToAJoin(t *testing.T) {
	withTransactions(t, func(t *testing.T, n, _ *fakeNode, f *fakeTransactions) {
		finish := f.delayCommit(n, 10)
		wantError(t, n.writeMarker(1, abortMarker), nil)
		wantError(t, finish(), ErrLoading)
		wantState(t, n, -1)

		f.set(func() { f.number = 2 })
		finish = f.delayCommit(n, 20)
		wantError(t, n.writeMarker(1, abortMarker), nil) // of another transaction
		wantError(t, finish(), nil)
		wantState(t, n, -1, 2)
	})
}

func TestNewTermVoidsTheReplyToAJoin(t *testing.T) {
	withTransactions(t, func(t *testing.T, a, b *fakeNode, f *fakeTransactions) {
		finish := f.delayCommit(a, 10)
		a.elect(b, 0)
		synctest.Wait()
		wantError(t, b.writeMarker(1, abortMarker), nil)
		a.elect(a, 0)
		wantError(t, finish(), ErrNotCoordinator)
		wantState(t, a, -1)
	})
}

// The client has given up on the first request, and has sent a later offset.
func TestSlowJoinDoesNotOvertakeALaterCommit(t *testing.T) {
	withTransactions(t, func(t *testing.T, n, _ *fakeNode, f *fakeTransactions) {
		finish := f.delayCommit(n, 10)
		wantError(t, n.commitPending(producer, 20), nil)
		wantError(t, finish(), ErrLoading)
		wantError(t, n.writeMarker(1, commitMarker), nil)
		wantState(t, n, 20)
	})
}

func TestTransactionWithoutAMarkerIsChecked(t *testing.T) {
	withTransactions(t, func(t *testing.T, n, _ *fakeNode, f *fakeTransactions) {
		wantError(t, n.commitPending(producer, 10), nil)
		next := producer
		next.Epoch++
		f.set(func() { f.number = 2 })
		wantError(t, n.commitPending(next, 20), ErrLoading)
		f.wantCalls(t, 2, 1)
		pass(checkInterval * time.Millisecond)
		f.wantCalls(t, 2, 2)
		wantError(t, n.writeMarker(1, abortMarker), nil)
		pass(2 * checkInterval * time.Millisecond)
		wantError(t, n.commitPending(next, 20), nil)
		f.wantCalls(t, 3, 2)
	})
}

func TestPendingOffsetsSurviveFailover(t *testing.T) {
	withTransactions(t, func(t *testing.T, a, b *fakeNode, f *fakeTransactions) {
		wantError(t, a.commitPending(producer, 10), nil)
		a.elect(b, 0)
		f.wantCalls(t, 1, 1)
		wantState(t, b, -1, 1)
		wantError(t, b.commitPending(producer, 11), nil)
		f.wantCalls(t, 2, 1)

		// The old coordinator ends the transaction in its memory, and then finds it closed.
		first := new(call).run(func() error { return a.writeMarker(1, commitMarker) })
		repeated := new(call).run(func() error { return a.writeMarker(1, commitMarker) })
		a.learn()
		synctest.Wait()
		wantError(t, first.err, ErrNotCoordinator)
		wantError(t, repeated.err, ErrNotCoordinator)
		wantError(t, b.writeMarker(1, commitMarker), nil)
		wantState(t, b, 11)
	})
}

// A transaction that the old coordinator has never seen may be open at the new one.
func TestDeposedCoordinatorAcknowledgesNoMarker(t *testing.T) {
	withTransactions(t, func(t *testing.T, a, b *fakeNode, _ *fakeTransactions) {
		a.elect(b, 0)
		synctest.Wait()
		wantError(t, b.commitPending(producer, 10), nil)
		marker := new(call).run(func() error { return a.writeMarker(1, commitMarker) })
		a.learn()
		synctest.Wait()
		wantError(t, marker.err, ErrNotCoordinator)
	})
}

func TestMarkerWaitsForDiskSpace(t *testing.T) {
	withTransactions(t, func(t *testing.T, n, _ *fakeNode, _ *fakeTransactions) {
		wantError(t, n.commitPending(producer, 10), nil)
		n.full.Store(true)
		wantError(t, n.commitPending(producer, 11), ErrDiskFull)
		wantError(t, n.writeMarker(1, commitMarker), ErrDiskFull)
		wantError(t, n.writeMarker(2, commitMarker), nil) // which writes nothing
		n.full.Store(false)
		wantError(t, n.writeMarker(1, commitMarker), nil)
		wantState(t, n, 10)
	})
}

func TestLargeTransactionalCommitJoinsOnce(t *testing.T) {
	withTransactions(t, func(t *testing.T, n, _ *fakeNode, f *fakeTransactions) {
		rows, err := n.groups.CommitTransactional(Caller{}, producer, nonMember, manyOffsets(stepItems+1))
		wantError(t, errors.Join(append(rows, err, n.writeMarker(1, commitMarker))...), nil)
		f.wantCalls(t, 1, 0)
		if got := len(n.groups.Committed(Caller{}, []OffsetQuery{{Group: "g"}})[0].Value); got != stepItems+1 {
			t.Errorf("%d committed offsets, want %d", got, stepItems+1)
		}
	})
}

func TestLateCommitKeepsTheNewTopicsPendingOffset(t *testing.T) {
	withTransactions(t, func(t *testing.T, n, _ *fakeNode, _ *fakeTransactions) {
		n.recreateTopic()
		wantError(t, n.commitPendingAs(producer, nonMember, newTopic, 5), nil)
		wantError(t, errors.Join(n.commitPending(producer, 1000), n.commitToTopic("g", oldTopic, 1001), n.writeMarker(1, commitMarker)), nil)
		wantState(t, n, 5)
	})
}

func TestTransactionalCommitChecksTheMember(t *testing.T) {
	withTransactions(t, func(t *testing.T, n, _ *fakeNode, f *fakeTransactions) {
		j := joinRequest("classic", "")
		j.Instance = new("i")
		joined := n.groups.Join(Caller{}, j) // the group stays in CompletingRebalance
		newMember("consumer", "a", "t").want(n, "epoch 2, owns t[0 1]")
		for _, c := range []struct {
			m    store.Membership
			want error
		}{
			{store.Membership{Group: "classic", Generation: -1}, nil},
			{store.Membership{Group: "classic", Member: joined.Member, Generation: 1}, nil},
			{store.Membership{Group: "classic", Member: joined.Member, Generation: 0}, store.ErrIllegalGeneration},
			{store.Membership{Group: "classic", Member: "other", Generation: -1}, store.ErrUnknownMember},
			{store.Membership{Group: "classic", Instance: j.Instance, Generation: -1}, store.ErrFencedInstance},
			{store.Membership{Group: "consumer", Generation: -1}, nil},
			{store.Membership{Group: "consumer", Member: "a", Generation: 2}, nil},
			{store.Membership{Group: "consumer", Member: "a", Generation: 1}, consumer.ErrStaleEpoch},
			{store.Membership{Group: "consumer", Member: "b", Generation: 2}, store.ErrUnknownMember},
			{store.Membership{Group: "unknown", Member: "a", Generation: 1}, store.ErrGroupNotFound},
			{store.Membership{Generation: -1}, store.ErrInvalidGroupID},
		} {
			if err := n.commitPendingAs(producer, c.m, oldTopic, 1); !errors.Is(err, c.want) {
				t.Errorf("%+v: error = %v, want %v", c.m, err, c.want)
			}
		}

		// The member is checked after the join, during which it leaves.
		wantError(t, n.writeMarker(1, abortMarker), nil)
		f.set(func() { f.number, f.delayed = 2, true })
		commit := new(call).run(func() error {
			return n.commitPendingAs(producer, store.Membership{Group: "classic", Member: joined.Member, Generation: 1}, oldTopic, 1)
		})
		_, err := n.groups.Leave(Caller{}, "classic", []classic.Leaving{{Member: joined.Member}})
		wantError(t, err, nil)
		f.replies[len(f.replies)-1]()
		synctest.Wait()
		wantError(t, commit.err, store.ErrUnknownMember)
	})
}
