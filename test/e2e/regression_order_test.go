//go:build integration

package e2e

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/testutil/rawtest"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// Regression test for a second batch that reached a new topic before the first. The broker accepted
// any initial sequence and then rejected the first batch, losing it (Apache Kafka KAFKA-15591,
// twmb/franz-go pull 1417). A producer that cannot have expired must start at sequence 0, whether
// the partition is new, in use or restarted.
func TestUnknownProducerMustStartAtSequenceZero(t *testing.T) {
	t.Parallel()
	b := ownBroker(t, brokerproc.Config{Data: t.TempDir() + "/data"})
	first := newProducerOn(t, b)
	early := func(p *producer) {
		t.Helper()
		base := p.next()
		p.rejected(0, 17, 5, codeOutOfOrder)
		p.rejected(0, 1, 1, codeOutOfOrder)
		p.rejected(0, 2147483647, 1, codeOutOfOrder)
		p.mustHold(t, p.c, 0)
		p.store(0, 0, 17)
		p.store(0, 17, 5)
		p.retry(0, 0, 17, base)
		p.retry(0, 17, 5, base+17)
		p.mustHold(t, p.c, 0)
	}
	early(first)
	early(first.sibling())
	for _, sig := range stopSignals {
		b = restart(t, b, sig)
		first.c = dial(t, b)
		early(first.sibling())
	}
}

// The same regression end to end: two batches are pipelined while the topic is being created.
func TestPipelineDuringTopicCreationKeepsOrder(t *testing.T) {
	t.Parallel()
	b := sharedBroker(t)
	c := dial(t, b)
	for range 40 {
		p := &producer{t: t, c: dial(t, b), id: newProducerID(t, c), expectedLog: &expectedLog{topic: rawclient.Topic{Name: freshName()}}}
		created := make(chan error, 1)
		go func() {
			_, err := rawtest.CreateTopic(c, p.topic.Name, 1)
			created <- err
		}()
		pipeline := []kmsg.Request{p.request(p.bytes(0, 0, 17)), p.request(p.bytes(0, 17, 5))}
		for stored := false; !stored; {
			if err := p.c.SendAll(pipeline...); err != nil {
				t.Fatal(err)
			}
			a := p.responses(2)
			if a[1].Code == 0 && a[0].Code != 0 {
				t.Fatalf("second batch was stored at %d although the first got code %d", a[1].Base, a[0].Code)
			}
			if stored = a[0].Code == 0 && a[1].Code == 0; stored && (a[0].Base != 0 || a[1].Base != 17) {
				t.Fatalf("stored at %d and %d, want 0 and 17", a[0].Base, a[1].Base)
			}
		}
		if err := <-created; err != nil {
			t.Fatal(err)
		}
		p.markStored(0, 0, 17)
		p.markStored(0, 17, 5)
		p.mustHold(t, c, 0)
	}
}

// The same regression through franz-go, with auto-created topics and five requests in flight.
func TestFranzAutoCreationKeepsOrder(t *testing.T) {
	t.Parallel()
	const rounds, records = 100, 6
	b := sharedBroker(t)
	client := newFranz(t, b, kgo.AllowAutoTopicCreation(), kgo.StopProducerOnDataLossDetected(), kgo.ProducerLinger(0),
		// one record per batch
		kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.ProducerBatchMaxBytes(1024))
	ctx, cancel := context.WithTimeout(t.Context(), 2*waitTimeout)
	defer cancel()
	logs := make([]*expectedLog, rounds)
	failed := make(chan error, rounds*records)
	for i := range logs {
		l := &expectedLog{topic: rawclient.Topic{Name: freshName()}}
		for j := range records {
			value := fmt.Appendf(nil, "record %d %s", j, strings.Repeat(".", 700))
			l.records = append(l.records, value)
			client.Produce(ctx, &kgo.Record{Topic: l.topic.Name, Value: value}, func(r *kgo.Record, err error) {
				if err != nil || r.Offset != int64(j) {
					failed <- fmt.Errorf("topic %d record %d: offset %d, %w", i, j, r.Offset, err)
				}
			})
		}
		logs[i] = l
	}
	if err := client.Flush(ctx); err != nil {
		t.Fatal(err)
	}
	for len(failed) > 0 {
		t.Error(<-failed)
	}
	for _, l := range logs {
		l.mustHold(t, dial(t, b), 0)
	}
}

// Regression test for concurrent handling of one connection's requests, which reordered appends and
// responses (streamnative/kop issue 113, redpanda-data/redpanda pulls 1496 and 25636). Both follow
// the connection's order, for any mix of sizes, producers and request types, and every batch is
// stored on its first attempt.
func TestPipelineKeepsItsOrder(t *testing.T) {
	t.Parallel()
	const rounds, large, small = 24, 900_000, 100
	c := dial(t, sharedBroker(t))
	topic := newTopic(t, c, 3)
	ids := []batch.ProducerID{newProducerID(t, c), newProducerID(t, c)}
	var ends [2]batch.Offset // each partition's end offset, and its producer's next sequence
	rng := rand.New(rand.NewPCG(16, 16))
	fill := bytes.Repeat([]byte("x"), large)
	for round := range rounds {
		var reqs []kmsg.Request
		var bases []batch.Offset
		for i := range 5 {
			size := []int{large, small}[(i+round)%2]
			who := rng.IntN(2) // two producers, each with its own partition
			raw := rawclient.Idempotent(ids[who], 0, batch.Sequence(ends[who]), fill[:size], fill[:small]).Bytes()
			reqs = append(reqs, rawclient.ProduceRequest(rawclient.ProduceVersion, topic, int32(who), raw))
			bases = append(bases, ends[who])
			ends[who] += 2
		}
		metadata := kmsg.NewPtrMetadataRequest()
		metadata.Version = 9
		if err := c.SendAll(append(reqs, metadata)...); err != nil {
			t.Fatal(err)
		}
		for i, base := range bases { // Receive checks the order of correlation IDs
			resp, err := c.Receive()
			if err != nil {
				t.Fatal(err)
			}
			if a, err := rawclient.ProduceResultOf(resp); err != nil || a.Code != 0 || a.Base != base {
				t.Fatalf("round %d batch %d: %+v, %v, want offset %d", round, i, a, err, base)
			}
		}
		if resp, err := c.Receive(); err != nil || resp.Key() != metadata.Key() {
			t.Fatalf("round %d: %+v, %v, want metadata", round, resp, err)
		}
	}

	// A long-polling fetch completes before the produce request after it.
	const wait = 200 * time.Millisecond
	began := time.Now()
	fetch := rawclient.FetchRequest(rawclient.FetchVersion, topic, 2, 0, wait)
	if err := c.SendAll(fetch, rawclient.ProduceRequest(rawclient.ProduceVersion, topic, 2, rawclient.Plain(fill[:small]).Bytes())); err != nil {
		t.Fatal(err)
	}
	resp, err := c.Receive()
	if err != nil {
		t.Fatal(err)
	}
	if f, err := rawclient.FetchResultOf(resp); err != nil || f.Code != 0 || len(f.Batches) != 0 || time.Since(began) < wait {
		t.Errorf("fetch from an empty partition = %+v, %v after %v, want nothing after %v", f, err, time.Since(began), wait)
	}
	if resp, err = c.Receive(); err != nil {
		t.Fatal(err)
	}
	if a, err := rawclient.ProduceResultOf(resp); err != nil || a.Code != 0 || a.Base != 0 {
		t.Errorf("produce after the fetch = %+v, %v", a, err)
	}
}
