//go:build integration

package e2e

import (
	"context"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/testutil/rawtest"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
	"github.com/oncemq/oncemq/test/internal/rawproducer"
)

// flood is the number of one-shot producers. A million takes several minutes.
var flood = flag.Int("flood", 24_000, "number of one-shot producers in TestProducerFloodKeepsStateBounded")

// Regression test for applications that create a producer per message and exhaust the broker's
// memory (fluent/fluent-plugin-kafka issue 406, redpanda-data/redpanda issues 5321 and 10238).
// Per-partition and per-node limits evict the longest-idle producers. An active producer is never
// evicted and gets no errors, an evicted one can continue, and restarts stay fast.
func TestProducerFloodKeepsStateBounded(t *testing.T) {
	t.Parallel()
	for _, f := range []*floodCase{
		{name: "partition limit", limit: "producer.id.max.per.partition=1000", minAge: 10, producers: *flood, evicted: floodedPartitions},
		// The node checks once a second and frees a tenth of its limit. It picks the partition with
		// the oldest producers only approximately, because partition clocks omit the time that a
		// clock entry takes.
		{name: "node limit", limit: "producer.id.max.per.node=1000", minAge: 1000, producers: min(*flood, 1200), evicted: 1},
	} {
		t.Run(f.name, func(t *testing.T) {
			t.Parallel()
			f.run(t)
		})
	}
}

// floodCase is a producer flood that reaches one limit.
type floodCase struct {
	name, limit string
	minAge      int // ms
	producers   int
	evicted     int             // minimum number of first producers that must be evicted
	quiet       rawclient.Topic // an idle topic, fetched to back off

	left       atomic.Int64 // producers still to start
	rejections atomic.Int64 // batches rejected at the limit
}

const floodedPartitions, floodConnections = 4, 16

func (f *floodCase) run(t *testing.T) {
	b := ownBroker(t, brokerproc.Config{Data: t.TempDir() + "/data", Set: []string{
		f.limit, fmt.Sprintf("producer.id.eviction.min.age.ms=%d", f.minAge), "producer.id.expiration.check.interval.ms=10",
		"log.segment.entries=4096"}})
	c := dial(t, b)
	topic := newTopic(t, c, floodedPartitions)
	f.quiet = newTopic(t, c, 1)
	var firsts []batch.ProducerID // the first producer of each partition
	for partition := range int32(floodedPartitions) {
		firsts = append(firsts, newProducerID(t, c))
		raw := rawclient.Idempotent(firsts[partition], 0, 0, []byte("first")).Bytes()
		if a, err := c.Produce(rawclient.ProduceVersion, topic, partition, raw); err != nil || a.Code != 0 {
			t.Fatalf("first batch: %+v, %v", a, err)
		}
	}
	steady, steadyConn := newSerial(t, c, topic), dial(t, b)
	flooding, stop := context.WithCancel(t.Context())
	var producing sync.WaitGroup
	producing.Go(func() {
		for flooding.Err() == nil {
			if err := steady.Send(steadyConn, steady.Next()); err != nil {
				t.Errorf("steady producer: %v", err)
				return
			}
		}
	})
	half := f.runOneShots(t, b, topic, f.producers/2)
	now := f.runOneShots(t, b, topic, f.producers-f.producers/2)
	stop()
	producing.Wait()
	t.Logf("%d producers, %d rejections at the limit, %d steady batches; RSS %d MiB halfway, %d MiB at the end",
		f.producers, f.rejections.Load(), len(steady.Offsets), half>>20, now>>20)
	if most := half + half/10; f.producers >= 500_000 && now > most {
		// with fewer producers, garbage dominates
		t.Errorf("final RSS = %d bytes, want at most %d", now, most)
	}
	// The active producer is still known. The first producers are evicted and can continue.
	mustResendWindow(t, c, steady)
	evicted := 0
	for partition, first := range firsts {
		if f.wasEvicted(t, c, topic, int32(partition), first) {
			evicted++
		}
	}
	if evicted < f.evicted {
		t.Errorf("first producers of %d partitions: %d evicted, want at least %d", floodedPartitions, evicted, f.evicted)
	}
	began := time.Now()
	b = restart(t, b, syscall.SIGKILL)
	t.Logf("restart: %v", time.Since(began))
	c = dial(t, b)
	mustResendWindow(t, c, steady)
	if f.producers >= floodedPartitions*6000 { // enough for a snapshot of a partition at its limit
		checkSnapshotSizes(t, b.Config().Data, 1000)
	}
}

// wasEvicted sends a batch that is accepted only from an evicted producer, and reports whether it
// was.
func (f *floodCase) wasEvicted(t *testing.T, c *rawclient.Client, topic rawclient.Topic, partition int32, id batch.ProducerID) (evicted bool) {
	t.Helper()
	raw := rawclient.Idempotent(id, 0, 77, []byte("resumed")).Bytes()
	send := func() rawclient.ProduceResult {
		a, err := c.Produce(rawclient.ProduceVersion, topic, partition, raw)
		if err != nil {
			t.Fatal(err)
		}
		return a
	}
	var first rawclient.ProduceResult
	waiting := &producer{t: t, c: c, expectedLog: &expectedLog{topic: f.quiet}}
	waiting.until("another producer is admitted", func() bool {
		first = send()
		return first.Code != codeNotEnoughReplicas
	})
	if first.Code != 0 && first.Code != codeOutOfOrder {
		t.Errorf("resumed producer: unexpected code %d (%s)", first.Code, first.Text)
	}
	if again := send(); again.Code != first.Code || again.Base != first.Base {
		t.Errorf("resumed producer: got code %d offset %d, but the retry got code %d offset %d", first.Code, first.Base, again.Code, again.Base)
	}
	return first.Code == 0
}

// runOneShots runs the given number of one-shot producers and returns the broker's RSS in bytes.
func (f *floodCase) runOneShots(t *testing.T, b *brokerproc.Broker, topic rawclient.Topic, producers int) int64 {
	t.Helper()
	const together = 50
	f.left.Store(int64(producers))
	var done sync.WaitGroup
	for i := range floodConnections {
		c := dial(t, b)
		done.Go(func() {
			for f.left.Add(-together) >= 0 {
				if err := f.oneShots(c, topic, int32(i%floodedPartitions), together); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	done.Wait()
	now, _, err := b.Memory()
	if err != nil {
		t.Fatal(err)
	}
	return now
}

// oneShots creates n producers that send one batch each, retrying while the limit is reached.
func (f *floodCase) oneShots(c *rawclient.Client, topic rawclient.Topic, partition int32, n int) error {
	var reqs []kmsg.Request
	for range n {
		id, _, err := c.InitProducerID()
		if err != nil {
			return err
		}
		raw := rawclient.Idempotent(id, 0, 0, []byte("only one")).Bytes()
		reqs = append(reqs, rawclient.ProduceRequest(rawclient.ProduceVersion, topic, partition, raw))
	}
	for began := time.Now(); len(reqs) > 0; {
		if err := c.SendAll(reqs...); err != nil {
			return err
		}
		var again []kmsg.Request
		for _, req := range reqs {
			a, err := rawtest.ReceiveProduce(c)
			if err != nil || a.Code != 0 && a.Code != codeNotEnoughReplicas || a.Code != 0 && time.Since(began) > waitTimeout {
				return fmt.Errorf("one-shot batch: code %d (%s), %w", a.Code, a.Text, err)
			}
			if a.Code != 0 {
				again = append(again, req)
			}
		}
		f.rejections.Add(int64(len(again)))
		if reqs = again; len(again) > 0 {
			if _, err := c.Fetch(rawclient.FetchVersion, f.quiet, 0, 0, pollWait); err != nil {
				return err
			}
		}
	}
	return nil
}

// mustResendWindow checks that retries of the last batches get their original offsets.
func mustResendWindow(t *testing.T, c *rawclient.Client, p *rawproducer.Serial) {
	t.Helper()
	for back := range min(inFlightMax, len(p.Offsets)) {
		if err := p.Send(c, len(p.Offsets)-1-back); err != nil {
			t.Fatal(err)
		}
	}
}

// checkSnapshotSizes checks that no snapshot holds more than the given number of producers. A
// producer with a single batch takes 39 bytes.
func checkSnapshotSizes(t *testing.T, data string, producers int) {
	t.Helper()
	largest, count := int64(0), 0
	bases, err := filepath.Glob(filepath.Join(data, "groups", "*", "*.base"))
	if err != nil {
		t.Fatal(err)
	}
	for _, path := range bases {
		info, err := os.Stat(path)
		if err != nil {
			t.Fatal(err)
		}
		largest = max(largest, info.Size())
		count++
	}
	const producerBytes = 48 // with one batch, under rules 2
	if limit := int64(producerBytes*producers + 4096); largest > limit || largest < 4096 {
		t.Errorf("largest of %d snapshots = %d bytes, want 4096 to %d", count, largest, limit)
	}
}
