package txncalls

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/oncemq/oncemq/internal/cluster/leadercall"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/coordination"
	"github.com/oncemq/oncemq/internal/kafka/txn"
	"github.com/oncemq/oncemq/internal/testutil/callnet"
)

var (
	aJoin   = txn.Join{Writer: txn.Writer{TransactionalID: "billing", Add: true}, Pair: txn.Pair{ID: 7, Epoch: 3}, Participant: payments(2)}
	aMarker = txn.Marker{ProducerID: 7, Number: 1<<64 - 5, Commit: true, CoordinatorEpoch: 4}
)

func coordinatorOf(j txn.Join) txn.Participant {
	return coordinator(coordination.PartitionOf(j.TransactionalID, partitionCount))
}

func TestCallsReachLocalAndRemoteLeaders(t *testing.T) {
	for from, messages := range map[int32]int{1: 2 + 3*2*partitionCount, 2: 2} {
		inWorld(t, func(t *testing.T, w *world) {
			want := txn.Ref{Number: 1<<63 + 7, Coordinator: coordinatorOf(aJoin).Partition}
			if r := <-w.join(from, aJoin); r != (result{ref: want}) || !slices.Equal(w.joins, []txn.Join{aJoin}) {
				t.Errorf("join from node %d: %+v; the coordinator got %+v", from, r, w.joins)
			}
			if r := <-w.mark(from, payments(1), aMarker); r != (result{}) || !slices.Equal(w.markers, []txn.Marker{aMarker}) {
				t.Errorf("marker from node %d: %+v; the partition got %+v", from, r, w.markers)
			}
			s := w.services[from]
			pause, err := s.PauseCommits(t.Context(), struct{}{})
			if _, resumed := s.ResumeCommits(t.Context(), pause); err != nil || resumed != nil {
				t.Fatalf("pause from node %d: %v, %v", from, err, resumed)
			}
			pause.Tokens[4]++
			if _, err := s.ResumeCommits(t.Context(), pause); err == nil {
				t.Errorf("resume with a wrong token from node %d succeeded", from)
			}
			if len(w.net.Sent()) != messages {
				t.Errorf("node %d: %d messages, want %d", from, len(w.net.Sent()), messages)
			}
		}, 1, 2)
	}
}

func TestErrorsKeepTheirKindAndText(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		for _, reason := range []error{
			txn.ErrDisabled, txn.ErrFenced, txn.ErrProducerID, txn.ErrInvalidState, txn.ErrTooManyParticipants,
			txn.ErrMarkersPending, txn.ErrFull, coordination.ErrNotCoordinator,
		} {
			w.set(func() { w.joinErr = fmt.Errorf("%w: details", reason) })
			err, fatal := (<-w.join(1, aJoin)).err, txn.IsFatal(reason)
			if err == nil || err.Error() != w.joinErr.Error() || txn.IsFatal(err) != fatal || errors.Is(err, reason) != fatal {
				t.Errorf("%v arrived as %#v", w.joinErr, err)
			}
		}
	}, 1, 2)
}

// The tests of package leadercall cover lost messages and changes of the leader.
func TestJoinFindsItsCoordinatorByConfirmedMetadata(t *testing.T) {
	with, without := viewOf(t, paymentsID, stateID), viewOf(t)
	for name, c := range map[string]struct {
		confirmed *metadata.View
		want      error
	}{
		"stale metadata":       {with, nil},
		"unconfirmed metadata": {nil, errInjected},
		"no coordinators":      {without, txn.ErrProducerID},
	} {
		inWorld(t, func(t *testing.T, w *world) {
			w.set(func() { w.view, w.confirmed = without, c.confirmed })
			if r := <-w.join(1, aJoin); !errors.Is(r.err, c.want) || r.took != 0 {
				t.Errorf("%s: %v after %v, want %v at once", name, r.err, r.took, c.want)
			}
		}, 1, 2)
	}
}

func TestJoinToAHungCoordinatorTimesOut(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.set(func() { w.hung[coordinatorOf(aJoin)] = true })
		if r := <-w.join(2, aJoin); !errors.Is(r.err, leadercall.ErrTimeout) || r.took != leadercall.Timeout {
			t.Errorf("join = %v after %v, want a timeout after %v", r.err, r.took, leadercall.Timeout)
		}
	}, 1, 2)
}

func TestStartingAndClosedNodesFailCallsAtOnce(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		wantRetriable := func(what string, results <-chan result) {
			if r := <-results; r.err == nil || txn.IsFatal(r.err) || r.took != 0 {
				t.Errorf("%s: %+v, want a retriable error at once", what, r)
			}
		}
		wantRetriable("call to a starting node", w.join(1, aJoin))
		wantRetriable("call from a starting node", w.mark(2, payments(0), aMarker))
		w.net.SetSilent(callnet.Link{1, 2})
		open := w.join(1, aJoin)
		synctest.Wait()
		w.services[1].Close()
		wantRetriable("call during Close", open)
		wantRetriable("call after Close", w.join(1, aJoin))
	}, 1)
}

func TestMarkerSkipsOnlyConfirmedDeletions(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		with, without := w.view, viewOf(t, stateID)
		w.set(func() { w.view, w.confirmed = without, nil })
		if r := <-w.mark(2, payments(0), aMarker); r.err == nil {
			t.Error("marker succeeded by unconfirmed metadata")
		}
		w.set(func() { w.confirmed = without })
		if r := <-w.mark(2, payments(0), aMarker); r.err != nil || len(w.markers) > 0 {
			t.Errorf("deleted topic: %v, and markers %v", r.err, w.markers)
		}
		w.set(func() { w.confirmed = with })
		if r := <-w.mark(2, payments(0), aMarker); r.err != nil || len(w.markers) != 1 {
			t.Errorf("stale metadata: %v, and markers %v", r.err, w.markers)
		}
	}, 1, 2)
}
