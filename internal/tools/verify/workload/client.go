package workload

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// ResponseTimeout limits a dial, and a request that depends only on one broker.
const ResponseTimeout = 3 * time.Second

// The wait before a retry doubles from minBackoff to maxBackoff.
const minBackoff, maxBackoff = 2 * time.Millisecond, 100 * time.Millisecond

// ErrNotIdempotent means that a producer would write without idempotence.
var ErrNotIdempotent = errors.New("the broker issued no producer ID")

// Client routes requests and repeats them. franz-go only provides the connections, the login and
// the version negotiation, and closes a connection whose request has timed out. Its own producers
// and consumers would hide the retries, and recover from errors in ways of their own.
//
// A Client is safe for concurrent use.
type Client struct {
	Conns   *kgo.Client
	Timeout time.Duration // of the retries of one request

	nodes sync.Map // the node ID of each Route that was looked up
}

// Close closes the connections.
func (c *Client) Close() { c.Conns.Close() }

// Attempts says what became of the requests of one Call. Lookups of the route do not count.
type Attempts struct {
	Sent       int
	Unanswered int // these may still arrive
}

// Send sends a request once. The response's error code is returned as an error, and so is a
// response without exactly one result.
func Send[R kmsg.Response](ctx context.Context, c *Client, to Route, req kmsg.Request) (R, error) {
	return send[R](ctx, c, to, req, new(Attempts))
}

// Call is Send within Retry, for the client's timeout.
func Call[R kmsg.Response](ctx context.Context, c *Client, to Route, req kmsg.Request) (resp R, attempts Attempts, err error) {
	err = Retry(ctx, c.Timeout, func(ctx context.Context) (err error) {
		resp, err = send[R](ctx, c, to, req, &attempts)
		return err
	})
	return resp, attempts, err
}

func send[R kmsg.Response](ctx context.Context, c *Client, to Route, req kmsg.Request, attempts *Attempts) (resp R, err error) {
	broker, err := c.broker(ctx, to)
	if err != nil {
		return resp, err
	}

	attempts.Sent++
	untyped, err := broker.Request(ctx, req)
	if err != nil {
		attempts.Unanswered++
		c.Forget(to)
		return resp, err
	}

	// The two exceptions ask for a retry at the same broker.
	err = resultError(untyped)
	if err != nil && err != kerr.ConcurrentTransactions && err != kerr.UnstableOffsetCommit {
		c.Forget(to)
	}
	return untyped.(R), err
}

// Retry repeats attempt until it succeeds or its error IsFatal, for at most limit. It then returns
// the error of the last attempt that the limit has not interrupted, so that the error names a
// cause.
func Retry(ctx context.Context, limit time.Duration, attempt func(context.Context) error) error {
	limited, cancel := context.WithTimeout(ctx, limit)
	defer cancel()

	last := fmt.Errorf("no response within %v", limit)
	for failures := 1; limited.Err() == nil; failures++ {
		err := attempt(limited)
		if err == nil || IsFatal(err) {
			return err
		}
		if limited.Err() == nil {
			last = err
		}
		delay.Sleep(limited, delay.Backoff(failures, minBackoff, maxBackoff))
	}

	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return last
}

type fatalError struct{ error }

func (e fatalError) Unwrap() error { return e.error }

// Fatal marks an error after which a retry is useless.
func Fatal(err error) error { return fatalError{err} }

// IsFatal reports whether err comes from Fatal, or is a broker's rejection that a retry would get
// too.
func IsFatal(err error) bool {
	if _, marked := errors.AsType[fatalError](err); marked {
		return true
	}
	code, ok := errors.AsType[*kerr.Error](err)
	// A new leader may not serve the offset of a fetch yet.
	return ok && !code.Retriable && code != kerr.ConcurrentTransactions && code != kerr.OffsetOutOfRange
}

// InitProducer returns an empty batch with a new producer ID and its epoch.
func (c *Client) InitProducer(ctx context.Context) (rawclient.Batch, error) {
	resp, _, err := Call[*kmsg.InitProducerIDResponse](ctx, c, AnyBroker, kmsg.NewPtrInitProducerIDRequest())
	if err == nil && resp.ProducerID < 0 {
		err = ErrNotIdempotent
	}
	if err != nil {
		return rawclient.Batch{}, fmt.Errorf("start an idempotent producer: %w", err)
	}
	return rawclient.Idempotent(batch.ProducerID(resp.ProducerID), batch.Epoch(resp.ProducerEpoch), 0), nil
}
