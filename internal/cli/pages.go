package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"sync"
	"time"
)

// paging limits one request for a list of items. Brokers limit the size of a request, and the
// time and the size of the response grow with the number of items.
type paging struct {
	items   int
	bytes   int // at most this many bytes of items, unless one item alone is larger
	timeout time.Duration
}

// The smallest request limits are those of OnceMQ 0.1.0: 64 KiB for FindCoordinator, DescribeGroups
// and DescribeProducers, and 512 KiB for other lists.
const (
	shortPageBytes = 48 << 10
	longPageBytes  = 448 << 10
	// itemBytes is the most that an item adds to a request, apart from its name.
	itemBytes = 40
)

// changeTimeout limits the wait for a request that trims or deletes many partitions.
const changeTimeout = 3 * requestTimeout

// A group can have thousands of members and offsets, and a partition 100,000 producers, so their
// pages are short. A commit is atomic only within a page, so its pages are as long as possible.
var (
	groupPages       = paging{100, shortPageBytes, requestTimeout}
	topicPages       = paging{500, longPageBytes, requestTimeout}
	topicChangePages = paging{100, longPageBytes, changeTimeout}
	partitionPages   = paging{1000, longPageBytes, optionalTimeout}
	producerPages    = paging{100, shortPageBytes, optionalTimeout}
	trimPages        = paging{1000, longPageBytes, changeTimeout}
	commitPages      = paging{longPageBytes / itemBytes, longPageBytes, requestTimeout}
)

// result is the outcome of a request for one item.
type result[V any] struct {
	value V
	err   error
}

// results holds the outcome for each requested item.
type results[K comparable, V any] map[K]result[V]

// known returns the value for key, or nil if there is none.
func (rs results[K, V]) known(key K) *V {
	if r, ok := rs[key]; ok && r.err == nil {
		return new(r.value)
	}
	return nil
}

// errMissingResult means that a response lacks an entry for a requested item.
var errMissingResult = errors.New("missing from the broker's response")

func nameBytes(name string) int { return len(name) }

// askInPages calls ask for one page of keys at a time, and returns a result for every key. size
// gives the bytes of a key's name. The error of ask applies to the keys that it has no result for.
//
// After a request that fails or times out without any success, the remaining keys fail unsent, so
// that a broker that is down costs one timeout and not one per page.
func askInPages[K comparable, V any](ctx context.Context, p paging, keys []K, size func(K) int,
	ask func(ctx context.Context, page []K) (results[K, V], error),
) results[K, V] {
	all := make(results[K, V], len(keys))
	for len(keys) > 0 {
		n, bytes := 1, itemBytes+size(keys[0])
		for ; n < min(len(keys), p.items); n++ {
			if bytes += itemBytes + size(keys[n]); bytes > p.bytes {
				break
			}
		}
		pageCtx, cancel := context.WithTimeout(ctx, p.timeout)
		got, err := ask(pageCtx, keys[:n:n])
		err = cmp.Or(err, pageCtx.Err())
		cancel()
		succeeded := false
		for _, key := range keys[:n] {
			r, ok := got[key]
			if !ok {
				r.err = cmp.Or(err, errMissingResult)
			}
			all[key], succeeded = r, succeeded || r.err == nil
		}
		if keys = keys[n:]; err != nil && !succeeded {
			for _, key := range keys {
				all[key] = result[V]{err: unsentError{err}}
			}
			break
		}
	}
	return all
}

// unsentError is the result for an item that was not requested, because an earlier request failed.
type unsentError struct{ cause error }

func (e unsentError) Error() string {
	return fmt.Sprintf("skipped after an earlier failure: %v", simplifyError(e.cause))
}

func (e unsentError) Unwrap() error { return e.cause }

// askNodes calls ask concurrently for each node's keys and merges the results, so that a node that
// is slow or down does not affect the others.
func askNodes[K comparable, V any](byNode map[int32][]K, ask func(node int32, keys []K) results[K, V]) results[K, V] {
	all := make(results[K, V])
	var mu sync.Mutex
	var wg sync.WaitGroup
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
