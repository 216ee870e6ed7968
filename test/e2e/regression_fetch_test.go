//go:build integration

package e2e

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
	"github.com/oncemq/oncemq/test/internal/stats"
)

const (
	// fetchMaxWait is the consumer's maximum wait. fetchLatencyMax limits the median time to return
	// available data.
	fetchMaxWait    = 500 * time.Millisecond
	fetchLatencyMax = 100 * time.Millisecond
)

// waitForever is a maximum wait that outlasts the client's timeout, so a fetch that needlessly
// waits for it fails.
const waitForever = 2 * waitTimeout

// Regression test for fetches that never completed (nisshi-io/nisshi issue 668) and for empty
// fetches that returned immediately, making idle consumers spin (redpanda-data/redpanda issue
// 1115). At every version, available data and out-of-range errors are returned without waiting, an
// empty fetch lasts for its maximum wait, and new data ends the wait.
func TestFetchWaitsOnlyWhenThereIsNoData(t *testing.T) {
	t.Parallel()
	b := sharedBroker(t)
	c := dial(t, b)
	versions, err := rawclient.Roundtrip[*kmsg.ApiVersionsResponse](c, kmsg.NewPtrApiVersionsRequest())
	if err != nil {
		t.Fatal(err)
	}
	i := slices.IndexFunc(versions.ApiKeys, func(k kmsg.ApiVersionsResponseApiKey) bool { return k.ApiKey == kmsg.NewPtrFetchRequest().Key() })
	var mu sync.Mutex
	var there, fresh, empty []time.Duration
	var polls sync.WaitGroup
	for version := versions.ApiKeys[i].MinVersion; version <= versions.ApiKeys[i].MaxVersion; version++ {
		topic := newTopic(t, c, 1)
		mustStore(t, c, topic, rawclient.Plain(payloads("x", 10)...).Bytes(), 0)
		consumer, producer := dial(t, b), dial(t, b)
		polls.Go(func() {
			poll := func(from batch.Offset, wait time.Duration, code int16, records int) time.Duration {
				began := time.Now()
				a, err := consumer.Fetch(version, topic, 0, from, wait)
				took := time.Since(began)
				got := 0
				for _, b := range a.Batches {
					got += len(b.Records)
				}
				if err != nil || a.Code != code || got != records {
					t.Errorf("v%d from %d: %d records, code %d, %v; want %d and %d", version, from, got, a.Code, err, records, code)
				}
				return took
			}
			first := poll(0, waitForever, 0, 10)
			waited := poll(10, fetchMaxWait, 0, 0)
			if waited < fetchMaxWait {
				t.Errorf("v%d: empty fetch returned after %v, want at least %v", version, waited, fetchMaxWait)
			}
			poll(11, waitForever, codeOffsetOutOfRange, 0)
			sent, responded := make(chan time.Time, 1), make(chan struct{})
			time.AfterFunc(fetchMaxWait/2, func() {
				defer close(responded)
				sent <- time.Now()
				if a, err := producer.Produce(rawclient.ProduceVersion, topic, 0, rawclient.Plain([]byte("late")).Bytes()); err != nil || a.Code != 0 {
					t.Errorf("v%d: %+v, %v", version, a, err)
				}
			})
			poll(10, waitForever, 0, 1)
			came := time.Since(<-sent)
			<-responded
			mu.Lock()
			defer mu.Unlock()
			there, fresh, empty = append(there, first), append(fresh, came), append(empty, waited)
		})
	}
	polls.Wait()
	if median := stats.Median(empty); median > 2*fetchMaxWait {
		tooSlow(t, "median empty fetch = %v of %v, with a maximum wait of %v", median, empty, fetchMaxWait)
	}
	for what, all := range map[string][]time.Duration{"available data": there, "new data": fresh} {
		if median := stats.Median(all); median > fetchLatencyMax {
			tooSlow(t, "%s: median latency = %v of %v, want at most %v", what, median, all, fetchLatencyMax)
		}
	}
}

// fetchCounter counts the fetch requests that a client sends.
type fetchCounter struct{ n atomic.Int64 }

func (f *fetchCounter) OnBrokerWrite(_ kgo.BrokerMetadata, key int16, _ int, _, _ time.Duration, _ error) {
	if key == kmsg.NewPtrFetchRequest().Key() {
		f.n.Add(1)
	}
}

var _ kgo.HookBrokerWrite = (*fetchCounter)(nil)

// An idle consumer sends one fetch per maximum wait.
func TestIdleConsumerDoesNotSpin(t *testing.T) {
	t.Parallel()
	b := sharedBroker(t)
	topic := newTopic(t, dial(t, b), 3)
	var count fetchCounter
	began := time.Now()
	client := newFranz(t, b, kgo.ConsumeTopics(topic.Name), kgo.FetchMaxWait(fetchMaxWait), kgo.WithHooks(&count))
	const fetches = 6
	eventually(t, func() (bool, string) {
		ctx, cancel := context.WithTimeout(t.Context(), fetchMaxWait/5)
		defer cancel()
		if got := client.PollFetches(ctx); got.NumRecords() > 0 {
			t.Fatalf("%d records in an empty topic", got.NumRecords())
		}
		return count.n.Load() >= fetches, "the consumer stopped fetching"
	})
	// The last fetch has only just started, and the first may precede full metadata.
	if n, took := count.n.Load(), time.Since(began); n > int64(took/fetchMaxWait)+2 {
		t.Errorf("%d fetches in %v with a maximum wait of %v", n, took, fetchMaxWait)
	}
}
