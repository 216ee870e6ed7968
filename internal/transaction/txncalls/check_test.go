package txncalls

import (
	"slices"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/leadercall"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/txn"
	"github.com/oncemq/oncemq/internal/testutil/callnet"
)

// begin opens a transaction in a partition of payments. Its producer ID is its number.
func (w *world) begin(partition int32, number txn.Number, coordinator int32, outcome txn.Outcome) {
	o := txn.Open{Pair: txn.Pair{ID: batch.ProducerID(number)}, Ref: txn.Ref{Number: number, Coordinator: coordinator}}
	w.set(func() {
		w.open[payments(partition)], w.outcomes[number] = append(w.open[payments(partition)], o), outcome
	})
}

func abort(n txn.Number) txn.Marker { return txn.Marker{ProducerID: batch.ProducerID(n), Number: n} }

func (w *world) wantMarkers(orphans int64, want ...txn.Marker) {
	w.t.Helper()
	var markers []txn.Marker
	w.set(func() { markers = slices.Clone(w.markers) })
	if got := w.services[1].OrphansAborted(); got != orphans || !slices.Equal(markers, want) {
		w.t.Errorf("%d orphans and markers %+v, want %d and %+v", got, markers, orphans, want)
	}
}

func TestCheckEndsAllButOngoingTransactions(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.begin(0, 0, -1, txn.Ongoing)
		w.begin(0, 1, 0, txn.Ongoing)
		w.begin(0, 2, 0, txn.Committed)
		w.begin(0, 3, 1, txn.Aborted)
		w.begin(0, 4, 1, txn.Unknown)
		for range 100 {
			w.services[1].Check(payments(0)) // before Start
		}
		w.start(1)
		w.wantMarkers(2, abort(0), txn.Marker{ProducerID: 2, Number: 2, Commit: true}, abort(3), abort(4))
		if w.queries != 2 || len(w.services[1].checks) > 0 {
			t.Errorf("%d queries, want one for each coordinator; checks left: %v", w.queries, w.services[1].checks)
		}
	}, 2)
}

func TestTransactionThatEndsDuringCheckIsNoOrphan(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.begin(0, 1, 0, txn.Unknown)
		w.set(func() { w.onQuery = func() { clear(w.open) } })
		w.services[1].Check(payments(0))
		w.wantMarkers(0)
	}, 1, 2)
}

func TestCheckRequestedDuringCheckRunsAgain(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.begin(0, 1, 0, txn.Ongoing)
		w.set(func() {
			w.onQuery = func() {
				if w.queries == 1 {
					w.services[1].Check(payments(0))
				} else {
					w.outcomes[1] = txn.Aborted
				}
			}
		})
		w.services[1].Check(payments(0))
		w.wantMarkers(0, abort(1))
	}, 1, 2)
}

func TestCheckAbortsNothingInDoubtAndRetries(t *testing.T) {
	for name, fault := range map[string]func(w *world, on bool){
		"lost messages": func(w *world, on bool) {
			if w.net.SetSilent(); on {
				w.net.SetSilent(callnet.Link{1, 2})
			}
		},
		"hung coordinator": func(w *world, on bool) { w.hung[coordinator(0)] = on },
		"stale metadata": func(w *world, on bool) {
			if w.view, w.confirmed = viewOf(w.t, paymentsID), nil; !on {
				w.confirmed = viewOf(w.t, paymentsID, stateID)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				w.begin(0, 1, 0, txn.Aborted)
				w.set(func() { fault(w, true) })
				w.services[1].Check(payments(0))
				w.pass(10 * time.Second)
				w.wantMarkers(0)
				w.set(func() { fault(w, false) })
				w.pass(leadercall.Timeout + backoffMax)
				w.wantMarkers(0, abort(1))
			}, 1, 2)
		})
	}
}

func TestCheckAbortsIfConfirmedMetadataLacksCoordinators(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.begin(0, 1, 0, txn.Ongoing)
		w.set(func() { w.view, w.confirmed = viewOf(t, paymentsID), viewOf(t, paymentsID) })
		w.services[1].Check(payments(0))
		w.wantMarkers(1, abort(1))
	}, 1, 2)
}

func TestHungCoordinatorStopsNoOtherCheck(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.set(func() { w.hung[coordinator(0)] = true })
		w.begin(0, 1, 0, txn.Aborted)
		w.begin(0, 2, 1, txn.Aborted)
		w.begin(1, 3, 1, txn.Aborted)
		w.services[1].Check(payments(0))
		w.services[1].Check(payments(1))
		w.wantMarkers(0, abort(3))
		w.pass(leadercall.Timeout)
		w.wantMarkers(0, abort(3), abort(2))

		w.set(func() { w.net.Lead(partitionID(payments(0)), 0, 0) })
		w.pass(leadercall.Timeout + backoffMax)
		if checks := w.services[1].checks; len(checks) > 0 {
			t.Errorf("a former leader still checks %v", checks)
		}
	}, 1, 2)
}

func TestScanFindsOrphans(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.begin(5, 1, 0, txn.Ongoing)
		w.pass(scanInterval)
		w.wantMarkers(0)
		w.set(func() { w.outcomes[1] = txn.Unknown })
		w.pass(scanInterval)
		w.wantMarkers(1, abort(1))
	}, 1, 2)
}
