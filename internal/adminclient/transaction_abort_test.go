package adminclient

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/kafka/txn"
)

// An abort sends InitProducerId only while its own transaction is ongoing, and claims only the
// outcome that it knows.
func TestAbortFencesOnlyItsTransaction(t *testing.T) {
	in := func(state txn.State, epoch int16, started int64) Transaction {
		d := Transaction{ListedTransaction: ListedTransaction{State: state}, Epoch: epoch, Timeout: 1000}
		if state != txn.StateEmpty {
			d.Started = &started
		}
		return d
	}
	open, lost, denied := in(txn.StateOngoing, 4, 100), kerr.CoordinatorLoadInProgress, kerr.TransactionalIDAuthorizationFailed
	for name, c := range map[string]struct {
		described []Transaction
		fences    []error // the result of each expected request
		epoch     int16   // of a success
		sent      bool
		want      error
	}{
		"aborted":                  {[]Transaction{open}, []error{nil}, 5, true, nil},
		"next transaction":         {[]Transaction{in(txn.StateOngoing, 4, 200)}, nil, 0, false, ErrTransactionEnded},
		"next in the same instant": {[]Transaction{in(txn.StateOngoing, 5, 100)}, nil, 0, false, ErrTransactionEnded},
		"epoch raised meanwhile":   {[]Transaction{open}, []error{nil}, 6, true, ErrAbortRaced},
		"request lost":             {[]Transaction{open, open}, []error{lost, nil}, 5, true, nil},
		"response lost":            {[]Transaction{open, in(txn.StateEmpty, 5, 0)}, []error{lost}, 0, true, nil},
		"markers pending":          {[]Transaction{open, in(txn.StatePrepareAbort, 5, 100)}, []error{kerr.ConcurrentTransactions}, 0, true, nil},
		"committed first":          {[]Transaction{open, in(txn.StateCompleteCommit, 4, 100)}, []error{lost}, 0, true, ErrTransactionEnded},
		"successor has begun":      {[]Transaction{open, in(txn.StateOngoing, 6, 200)}, []error{lost}, 0, true, ErrAbortRaced},
		"lower maximum timeout":    {[]Transaction{open, open}, []error{kerr.InvalidTransactionTimeout, nil}, 5, true, nil},
		"denied":                   {[]Transaction{open, open}, []error{denied}, 0, false, denied},
		"ended while disabled":     {[]Transaction{open, in(txn.StateCompleteAbort, 5, 100)}, []error{denied}, 0, false, ErrTransactionEnded},
	} {
		synctest.Test(t, func(t *testing.T) {
			described, fences := slices.Clone(c.described), slices.Clone(c.fences)
			wantTimeout := open.Timeout
			describe := func(context.Context) (d Transaction, _ error) {
				d, described = described[0], described[1:]
				return d, nil
			}
			sent, err := abort(t.Context(), Timeouts{Request: time.Minute}, open, describe, func(_ context.Context, _ Transaction, timeout int32) (_ int16, err error) {
				if len(fences) == 0 || timeout != wantTimeout {
					t.Fatalf("%s: unexpected InitProducerId with a timeout of %d ms", name, timeout)
				}
				err, fences = fences[0], fences[1:]
				if errors.Is(err, kerr.InvalidTransactionTimeout) {
					wantTimeout /= 2
				}
				return c.epoch, err
			})
			if sent != c.sent || !errors.Is(err, c.want) || len(fences) > 0 {
				t.Errorf("%s: sent = %v, error = %v, unused responses %v; want %v, %v", name, sent, err, fences, c.sent, c.want)
			}
		})
	}
}
