//go:build integration

package e2e

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// pollWait is the maximum wait of the empty fetch that serves as a backoff between retries.
const pollWait = 5 * time.Millisecond

// until calls try until it returns true, backing off with an empty fetch.
func (p *producer) until(what string, try func() bool) {
	p.t.Helper()
	for began := time.Now(); !try(); {
		if time.Since(began) > waitTimeout {
			p.t.Fatalf("%s: timed out after %v", what, waitTimeout)
		}
		if _, err := p.c.Fetch(rawclient.FetchVersion, p.topic, p.partition, p.next(), pollWait); err != nil {
			p.t.Fatal(err)
		}
	}
}

// storeWhenAllowed retries a batch that is rejected with code until it is stored.
func (p *producer) storeWhenAllowed(epoch batch.Epoch, sequence batch.Sequence, n int, code int16) {
	p.t.Helper()
	p.until(fmt.Sprintf("sequence %d is no longer rejected with code %d", sequence, code), func() bool {
		a := p.send(epoch, sequence, n)
		if a.Code != 0 && a.Code != code || a.Code == 0 && a.Base != p.next() {
			p.t.Fatalf("sequence %d = code %d offset %d (%s), want code %d, or 0 and offset %d", sequence, a.Code, a.Base, a.Text, code, p.next())
		}
		return a.Code == 0
	})
	p.markStored(epoch, sequence, n)
}

// expiringBroker starts a broker that expires producers after the given idle time.
func expiringBroker(t *testing.T, idle time.Duration) *brokerproc.Broker {
	t.Helper()
	return ownBroker(t, brokerproc.Config{Data: t.TempDir(), Set: []string{
		fmt.Sprint("producer.id.expiration.ms=", idle.Milliseconds()), "producer.id.expiration.check.interval.ms=20"}})
}

// awaitExpiry waits until the partition has expired a producer with a higher ID than older. The
// partition has never seen older, and accepts a nonzero first sequence from it only after that.
// awaitExpiry then stops further expiry, so that the rest of the test does not race with it.
func awaitExpiry(older *producer) {
	older.t.Helper()
	older.storeWhenAllowed(0, 1000, 1, codeOutOfOrder)
	if code, text := alter(older.t, older.c, kmsg.ConfigResourceTypeBroker, "", "producer.id.expiration.ms", "3600000"); code != 0 {
		older.t.Fatalf("raise producer.id.expiration.ms: code %d (%s)", code, text)
	}
}

// Regression test for an expired producer whose next batch was rejected, which is fatal for some
// clients (redpanda-data/redpanda issue 22670). An expired producer continues at its next sequence
// and is deduplicated again from there.
func TestExpiredProducerCanContinue(t *testing.T) {
	t.Parallel()
	b := expiringBroker(t, time.Second)
	older := newProducerOn(t, b)
	p := older.sibling()
	p.store(0, 0, 7)
	awaitExpiry(older)
	base := p.next()
	p.store(0, 7, 8)
	p.retry(0, 7, 8, base)
	p.rejected(0, 16, 1, codeOutOfOrder) // gaps are detected again
	p.store(0, 15, 1)
	p.mustHold(t, p.c, 0)
}

func TestFranzContinuesAfterProducerExpiry(t *testing.T) {
	t.Parallel()
	b := expiringBroker(t, time.Second)
	older := newProducerOn(t, b)
	client := newFranz(t, b, kgo.StopProducerOnDataLossDetected(), kgo.ProducerBatchCompression(kgo.NoCompression()))
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	produce := func(n int) {
		for range n {
			value := fmt.Appendf(nil, "record %d", older.next())
			older.records = append(older.records, value)
			if err := client.ProduceSync(ctx, &kgo.Record{Topic: older.topic.Name, Value: value}).FirstErr(); err != nil {
				t.Fatal(err)
			}
		}
	}
	produce(7)
	awaitExpiry(older)
	produce(8)
	older.mustHold(t, older.c, 0)
}

// Sequences wrap from 2147483647 to 0. Brokers and clients that went negative or wrapped early
// blocked the producer permanently (redpanda-data/redpanda issue 4854, twmb/franz-go issues 216 and
// 226, Apache Kafka KAFKA-7692 and KAFKA-7693). Only a possibly evicted producer may start at such
// a high sequence, so the test forces evictions.
func TestSequenceWraps(t *testing.T) {
	t.Parallel()
	b := ownBroker(t, brokerproc.Config{Data: t.TempDir() + "/data",
		Set: []string{"producer.id.max.per.partition=2", "producer.id.eviction.min.age.ms=0"}})
	// startAt returns a producer whose first batch has n records from sequence on.
	startAt := func(sequence batch.Sequence, n int) *producer {
		p := newProducerOn(t, b)
		for range 3 {
			p.sibling().storeWhenAllowed(0, 0, 1, codeNotEnoughReplicas)
		}
		p.storeWhenAllowed(0, sequence, n, codeNotEnoughReplicas)
		return p
	}
	t.Run("between two batches", func(t *testing.T) {
		p := startAt(2147483640, 5)
		p.store(0, 2147483645, 3)
		base := p.next()
		p.rejected(0, -2147483648, 1, codeInvalidRecord)
		p.rejected(0, 1, 1, codeOutOfOrder)
		p.rejected(0, 2147483647, 1, codeOutOfOrder)
		p.store(0, 0, 1)
		for range 2 {
			p.retry(0, 0, 1, base)
			p.retry(0, 2147483645, 3, base-3)
			p.retry(0, 2147483640, 5, base-8)
		}
		p.store(0, 1, 1)
		p.mustHold(t, p.c, 0)
	})
	t.Run("inside a batch", func(t *testing.T) {
		p := startAt(2147483646, 1)
		base := p.next()
		p.store(0, 2147483647, 4)
		p.rejected(0, 4, 1, codeOutOfOrder)
		p.rejected(0, 2, 1, codeOutOfOrder)
		p.retry(0, 2147483647, 4, base)
		p.store(0, 3, 1)
		p.retry(0, 2147483647, 4, base)
		p.mustHold(t, p.c, 0)
	})
}

// Regression test for producer state that vanished with the producer's last record, through
// retention or DeleteRecords, causing UNKNOWN_PRODUCER_ID (Apache Kafka KAFKA-7190 and KAFKA-5793,
// spring-projects/spring-kafka issue 1441). Producer state is independent of the retained records,
// and the retry of a deleted batch gets its original offset.
func TestProducerOutlivesItsRecords(t *testing.T) {
	t.Parallel()
	for _, way := range []struct {
		name  string
		set   []string
		empty func(*producer)
	}{
		{"DeleteRecords", []string{"log.retention.ms=-1"}, func(p *producer) {
			if start, err := p.c.DeleteRecords(p.topic, 0, -1); err != nil || start != p.next() {
				p.t.Fatalf("DeleteRecords: log start offset = %d, %v, want %d", start, err, p.next())
			}
		}},
		{"retention by time", []string{"log.retention.ms=1", "log.retention.check.interval.ms=10"}, func(p *producer) {
			p.until("the log is empty", func() bool {
				start, _, err := p.c.Offsets(p.topic, 0)
				if err != nil {
					p.t.Fatal(err)
				}
				return start == p.next()
			})
		}},
	} {
		t.Run(way.name, func(t *testing.T) {
			t.Parallel()
			b := ownBroker(t, brokerproc.Config{Data: t.TempDir() + "/data", Set: way.set})
			unknown := newProducerOn(t, b)
			p := unknown.sibling()
			p.store(0, 0, 5)
			way.empty(p)
			p.mustHold(t, p.c, 5)
			sequence := batch.Sequence(5)
			for i, sig := range append(stopSignals, stopSignals...) {
				base := p.next()
				p.store(0, sequence, 1)
				if i%2 == 1 {
					way.empty(p)
				}
				for range 2 {
					p.retry(0, sequence, 1, base)
					p.rejected(0, sequence+4, 1, codeOutOfOrder)
					unknown.rejected(0, 40, 1, codeOutOfOrder)
					way.empty(p)
				}
				p.retry(0, 0, 5, 0)
				sequence++
				b = restart(t, b, sig)
				p.c = dial(t, b)
				unknown.c = p.c
				p.retry(0, sequence-1, 1, base)
				p.mustHold(t, p.c, p.next())
			}
			p.store(0, sequence, 1)
			p.rejected(0, 0, 5, codeOutOfOrder) // now outside the window
			way.empty(p)
			if f, err := p.c.Fetch(rawclient.FetchVersion, p.topic, 0, p.next()-1, 0); err != nil || f.Code != codeOffsetOutOfRange {
				t.Errorf("fetch below the log start offset = %+v, %v, want code %d", f, err, codeOffsetOutOfRange)
			}
			if _, err := p.c.DeleteRecords(p.topic, 0, p.next()+1); codeOf(err) != codeOffsetOutOfRange {
				t.Errorf("delete records above the high watermark: %v, want code %d", err, codeOffsetOutOfRange)
			}
		})
	}
	t.Run("until it expires", func(t *testing.T) {
		t.Parallel()
		b := expiringBroker(t, 3*time.Second)
		older := newProducerOn(t, b)
		second := older.sibling()
		p := older.sibling()
		p.store(0, 0, 5)
		if _, err := p.c.DeleteRecords(p.topic, 0, -1); err != nil {
			t.Fatal(err)
		}
		second.rejected(0, 40, 1, codeOutOfOrder)
		awaitExpiry(older)
		second.store(0, 40, 1)
		p.store(0, 5, 1)
		p.sibling().rejected(0, 40, 1, codeOutOfOrder) // its ID is higher than any expired ID
		p.mustHold(t, p.c, 5)
	})
}

// Producer state also survives size-based retention.
func TestProducerOutlivesItsSegments(t *testing.T) {
	t.Parallel()
	b := ownBroker(t, brokerproc.Config{Data: t.TempDir() + "/data",
		Set: []string{"log.retention.ms=-1", "log.segment.bytes=65536", "log.retention.bytes=65536", "log.retention.check.interval.ms=10"}})
	p := newProducerOn(t, b)
	p.store(0, 0, 1)
	quiet := p.sibling()
	quiet.store(0, 0, 1)
	for i := range batch.Sequence(40) {
		p.store(0, 1+200*i, 200) // about 10 KiB
	}
	p.until("the oldest records are deleted", func() bool {
		start, _, err := p.c.Offsets(p.topic, 0)
		if err != nil {
			t.Fatal(err)
		}
		return start > 2
	})
	quiet.retry(0, 0, 1, 1)
	quiet.store(0, 1, 1)
	quiet.retry(0, 0, 1, 1)
}
