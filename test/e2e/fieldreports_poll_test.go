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
	"github.com/oncemq/oncemq/internal/verify/rawclient"
)

const (
	// pollFor is how long a consumer is ready to wait for data, and promptly within what it gets what is there. The machine may
	// have other work, so promptness is demanded of most polls, and not of each.
	pollFor  = 500 * time.Millisecond
	promptly = 100 * time.Millisecond
)

// Fetch was advertised and accepted, and never answered: consumers saw nothing, though there were records (nisshi-io/nisshi issue
// 668). Elsewhere empty answers came at once, and idle consumers span (redpanda-data/redpanda issue 1115). Right is, at each version:
// what is there comes at once, what is not there yet is waited for as long as the client says and no longer, and comes as soon as
// it is stored; an offset that does not exist is an error at once.
func TestPolls(t *testing.T) {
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
				begun := time.Now()
				a, err := consumer.Fetch(version, topic, 0, from, wait)
				took := time.Since(begun)
				got := 0
				for _, b := range a.Batches {
					got += len(b.Records)
				}
				if err != nil || a.Code != code || got != records {
					t.Errorf("v%d from %d: %d records, code %d, %v; want %d and %d", version, from, got, a.Code, err, records, code)
				}
				return took
			}
			first := poll(0, 10*pollFor, 0, 10)
			waited := poll(10, pollFor, 0, 0)
			if waited < pollFor {
				t.Errorf("v%d: nothing, after %v, and %v were asked for", version, waited, pollFor)
			}
			if took := poll(11, 10*pollFor, codeOffsetOutOfRange, 0); took >= 10*pollFor {
				t.Errorf("v%d: an offset that does not exist was waited for", version)
			}
			sent, answered := make(chan time.Time, 1), make(chan struct{})
			time.AfterFunc(pollFor/2, func() {
				defer close(answered)
				sent <- time.Now()
				if a, err := producer.Produce(rawclient.ProduceVersion, topic, 0, rawclient.Plain([]byte("late")).Bytes()); err != nil || a.Code != 0 {
					t.Errorf("v%d: %+v, %v", version, a, err)
				}
			})
			poll(10, 10*pollFor, 0, 1)
			came := time.Since(<-sent)
			<-answered
			mu.Lock()
			defer mu.Unlock()
			there, fresh, empty = append(there, first), append(fresh, came), append(empty, waited)
		})
	}
	polls.Wait()
	if median := quantile(empty, 50); median > 2*pollFor {
		t.Errorf("nothing came after %v, the median of %v, and %v were asked for", median, empty, pollFor)
	}
	for what, all := range map[string][]time.Duration{"what was there": there, "what was stored meanwhile": fresh} {
		slices.Sort(all)
		if median := all[len(all)/2]; median > promptly {
			t.Errorf("%s came after %v, the median of %v, want at most %v", what, median, all, promptly)
		}
	}
}

// fetches counts the fetches that a client sends.
type fetches struct{ n atomic.Int64 }

func (f *fetches) OnBrokerWrite(_ kgo.BrokerMetadata, key int16, _ int, _, _ time.Duration, _ error) {
	if key == kmsg.NewPtrFetchRequest().Key() {
		f.n.Add(1)
	}
}

var _ kgo.HookBrokerWrite = (*fetches)(nil)

// An idle consumer asks once in the time that it is ready to wait.
func TestIdleConsumerRests(t *testing.T) {
	t.Parallel()
	b := sharedBroker(t)
	topic := newTopic(t, dial(t, b), 3)
	var count fetches
	client, err := kgo.NewClient(kgo.SeedBrokers(b.Addr()), kgo.ConsumeTopics(topic.Name), kgo.FetchMaxWait(pollFor), kgo.WithHooks(&count))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	const polls = 6
	ctx, cancel := context.WithTimeout(t.Context(), polls*pollFor)
	defer cancel()
	if got := client.PollFetches(ctx); got.NumRecords() > 0 {
		t.Errorf("%d records in an empty topic", got.NumRecords())
	}
	if n := count.n.Load(); n < 1 || n > polls+2 { // the first may come before all partitions are known
		t.Errorf("%d fetches in %v, each ready to wait for %v", n, polls*pollFor, pollFor)
	}
}
