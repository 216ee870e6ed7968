package adminclient

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/base/panics"
)

// Paging limits one request for a list of items. Brokers limit the size of a request, and the
// time and the size of the response grow with the number of items.
type Paging struct {
	Items   int
	Bytes   int // at most this many bytes of items, unless one item alone is larger
	Timeout time.Duration
}

// The pages fit a request limit of 64 KiB for FindCoordinator, DescribeGroups and
// DescribeProducers, and of 512 KiB for other lists.
const (
	ShortPageBytes = 48 << 10
	LongPageBytes  = 448 << 10
	// ItemBytes is the most that an item adds to a request, apart from its name.
	ItemBytes = 40
)

// Result is the outcome of a request for one item.
type Result[V any] struct {
	Value V
	Err   error
}

// Results holds the outcome for each requested item.
type Results[K comparable, V any] map[K]Result[V]

// Known returns the value for key, or nil if there is none.
func (rs Results[K, V]) Known(key K) *V {
	if r, ok := rs[key]; ok && r.Err == nil {
		return new(r.Value)
	}
	return nil
}

// ErrMissingResult means that a response lacks an entry for a requested item.
var ErrMissingResult = errors.New("missing from the broker's response")

// NameBytes is the size function of AskInPages for names.
func NameBytes(name string) int { return len(name) }

// AskInPages calls ask for one page of keys at a time, and returns a result for every key. size
// gives the bytes of a key's name. The error of ask applies to the keys that it has no result for.
//
// After a request that fails or times out without any success, the remaining keys fail unsent, so
// that a broker that is down costs one timeout and not one per page.
func AskInPages[K comparable, V any](ctx context.Context, p Paging, keys []K, size func(K) int,
	ask func(ctx context.Context, page []K) (Results[K, V], error),
) Results[K, V] {
	all := make(Results[K, V], len(keys))
	for len(keys) > 0 {
		n, bytes := 1, ItemBytes+size(keys[0])
		for ; n < min(len(keys), p.Items); n++ {
			if bytes += ItemBytes + size(keys[n]); bytes > p.Bytes {
				break
			}
		}
		pageCtx, cancel := context.WithTimeout(ctx, p.Timeout)
		got, err := ask(pageCtx, keys[:n:n])
		err = cmp.Or(err, pageCtx.Err())
		cancel()
		succeeded := false
		for _, key := range keys[:n] {
			r, ok := got[key]
			if !ok {
				r.Err = cmp.Or(err, ErrMissingResult)
			}
			all[key], succeeded = r, succeeded || r.Err == nil
		}
		keys = keys[n:]
		if err != nil && !succeeded {
			for _, key := range keys {
				all[key] = Result[V]{Err: unsentError{err}}
			}
			break
		}
	}
	return all
}

// unsentError is the result for an item that was not requested, because an earlier request failed.
type unsentError struct{ cause error }

func (e unsentError) Error() string {
	return fmt.Sprintf("skipped after an earlier failure: %v", Simplify(e.cause))
}

func (e unsentError) Unwrap() error { return e.cause }

// AskNodes calls ask concurrently for each node's keys and merges the results, so that a node that
// is slow or down does not affect the others.
func AskNodes[K comparable, V any](byNode map[int32][]K, ask func(node int32, keys []K) Results[K, V]) Results[K, V] {
	all := make(Results[K, V])
	var mu sync.Mutex
	var wg panics.Group
	for node, keys := range byNode {
		wg.Go(func() {
			got := ask(node, keys)
			mu.Lock()
			defer mu.Unlock()
			maps.Copy(all, got)
		})
	}
	wg.Wait()
	return all
}

// RetryInterval is the wait before retrying a request that got a retriable error.
const RetryInterval = 100 * time.Millisecond

// RetriesExhaustedError wraps the error of the last attempt that ended by itself.
type RetriesExhaustedError struct{ Last error }

func (e RetriesExhaustedError) Error() string { return e.Last.Error() }

func (e RetriesExhaustedError) Unwrap() error { return e.Last }

// Retry repeats request after retriable and network errors, for at most timeout. That covers a
// leader that is still starting, and a failover. An attempt that the timeout cuts off says nothing
// about the cause, so the result of the one before it is returned.
func Retry[R any](ctx context.Context, timeout time.Duration, request func(context.Context) (R, error)) (last R, lastErr error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for {
		response, err := request(ctx)
		if lastErr != nil && errors.Is(Simplify(err), ErrTimedOut) {
			return last, lastErr
		}
		if _, unavailable := errors.AsType[*net.OpError](err); !unavailable && !kerr.IsRetriable(err) {
			return response, err
		}
		if errors.Is(err, kerr.LeaderNotAvailable) {
			err = ErrNoLeader
		}
		last, lastErr = response, RetriesExhaustedError{err}
		if !delay.Sleep(ctx, RetryInterval) {
			return last, lastErr
		}
	}
}

// HedgeAfter is how long a request that any broker can serve waits before it is sent to another
// one.
const HedgeAfter = 500 * time.Millisecond

// Hedged repeats a read-only request every HedgeAfter and returns the first result. The client
// sends each attempt to the next broker, so a frozen or partitioned broker does not use up the
// deadline of ctx. request must return when its context ends.
func Hedged[R any](ctx context.Context, request func(context.Context) (R, error)) (R, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type outcome struct {
		result   R
		err      error
		panicked *panics.Panic
	}
	first := make(chan outcome, 1)
	for {
		go func() {
			var o outcome
			o.panicked = panics.Catch(func() { o.result, o.err = request(ctx) })
			select {
			case first <- o:
			default:
			}
		}()
		select {
		case o := <-first:
			if o.panicked != nil {
				panic(o.panicked)
			}
			return o.result, o.err
		case <-time.After(HedgeAfter):
		}
	}
}

// Read is Hedged for at most c.Timeouts.Request.
func Read[R any](ctx context.Context, c *Client, request func(context.Context) (R, error)) (R, error) {
	ctx, cancel := context.WithTimeout(ctx, c.Timeouts.Request)
	defer cancel()
	return Hedged(ctx, request)
}
