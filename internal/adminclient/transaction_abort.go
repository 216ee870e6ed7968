package adminclient

import (
	"cmp"
	"context"
	"errors"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/txn"
)

// Results of AbortTransaction other than a failed request.
var (
	ErrTransactionEnded = errors.New("the transaction has ended by itself")
	ErrAbortRaced       = errors.New("the transaction ended at the same moment, so its producer may have committed it")
)

// AbortTransaction aborts the ongoing transaction that t describes, and fences its producer. It
// returns ErrTransactionEnded if that transaction is no longer ongoing, and ErrAbortRaced if it has
// ended with an unknown outcome. sent reports whether a request may have changed anything.
//
// InitProducerId fences whichever producer holds the ID, and creates an unknown one. So each
// attempt directly follows a description that shows the same transaction, and the client never
// repeats one. That leaves one round trip in which the producer can commit. Only a producer that
// raises its epoch with each transaction makes that visible.
func (l *Leaders) AbortTransaction(ctx context.Context, t Transaction) (sent bool, err error) {
	describe := func(ctx context.Context) (Transaction, error) {
		d := l.DescribeTransactions(ctx, t.ID)[t.ID]
		return d.Value, d.Err
	}
	return abort(ctx, l.c.Timeouts, t, describe, func(ctx context.Context, now Transaction, timeoutMillis int32) (int16, error) {
		req := kmsg.NewPtrInitProducerIDRequest()
		req.TransactionalID, req.TransactionTimeoutMillis = &t.ID, timeoutMillis
		resp, err := req.RequestWith(ctx, l.c.Kafka.Broker(int(now.Coordinator)))
		if err != nil {
			return 0, err
		}
		return resp.ProducerEpoch, kerr.ErrorForCode(resp.ErrorCode)
	})
}

// abort is AbortTransaction with its two requests as parameters. fence returns the new epoch.
func abort(ctx context.Context, limits Timeouts, t Transaction, describe func(context.Context) (Transaction, error),
	fence func(ctx context.Context, now Transaction, timeoutMillis int32) (epoch int16, err error),
) (sent bool, err error) {
	timeout := t.Timeout
	var denial error
	_, err = Retry(ctx, limits.Request, func(ctx context.Context) (none struct{}, err error) {
		now, err := describe(ctx)
		if err != nil {
			return none, err
		}
		sameStart := now.Started != nil && *now.Started == *cmp.Or(t.Started, new(int64))
		switch {
		case sameStart && now.State == txn.StateOngoing && now.ProducerID == t.ProducerID && now.Epoch == t.Epoch:
		case !sent, sameStart && (now.State == txn.StatePrepareCommit || now.State == txn.StateCompleteCommit):
			return none, ErrTransactionEnded
		case sameStart, now.State == txn.StateEmpty && now.Epoch <= t.Epoch+1:
			return none, nil // the attempt without a response has worked
		default:
			return none, ErrAbortRaced
		}
		if denial != nil {
			return none, denial
		}
		epoch, err := fence(ctx, now, timeout)
		switch {
		case errors.Is(err, kerr.TransactionalIDAuthorizationFailed):
			// While transactions are turned off, this also means that nothing is open any more.
			denial = err
		case errors.Is(err, kerr.InvalidTransactionTimeout) && timeout > 1:
			timeout /= 2 // transaction.max.timeout.ms has been lowered
		case err == nil && epoch > t.Epoch+1:
			sent = true
			return none, ErrAbortRaced
		case err == nil:
			sent = true
			return none, nil
		default:
			sent = true
			if !isTransient(err) && !errors.Is(err, kerr.ConcurrentTransactions) {
				return none, err
			}
		}
		return none, CodedError{Simplify(err).Error(), kerr.CoordinatorLoadInProgress} // retriable
	})
	return sent, err
}
