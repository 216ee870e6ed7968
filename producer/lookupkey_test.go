package producer

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/kafka/producerconfig"
	"github.com/oncemq/oncemq/oncemqtest"
)

func TestKeysOfAWholeTopicAcrossAFailover(t *testing.T) {
	t.Parallel()
	cluster := oncemqtest.Start(t, oncemqtest.Nodes(3))
	cluster.CreateTopicWithConfigs("t", 2, map[string]string{"dedup.by": "header", "dedup.conflict": "dead-letter"})
	p, at, key := open(t, cluster.BootstrapServers(), eager), time.Now().Truncate(time.Second), strings.Repeat("\xff", 1024)
	send := func(partition int32, r Record, offset int64, duplicate bool) {
		t.Helper()
		r.Topic, r.Partition, r.Timestamp = "t", &partition, at
		if got, err := p.Send(t.Context(), r); err != nil || got != (Metadata{"t", partition, offset, duplicate}) {
			t.Fatalf("result = %+v, %v, want offset %d and duplicate %v", got, err, offset, duplicate)
		}
	}
	send(1, Record{IdempotencyKey: key, Headers: []Header{{"Idempotency-Key", []byte("overridden")}}}, 0, false)
	send(1, Record{IdempotencyKey: key}, 0, true)
	cluster.DropNextProduceResponse()
	send(0, Record{IdempotencyKey: key}, -1, true)
	send(0, Record{Headers: []Header{{"Idempotency-Key", []byte(key)}}}, -1, true)
	send(0, Record{IdempotencyKey: key, Value: []byte("a conflict")}, -1, true)
	send(0, Record{IdempotencyKey: "new"}, 0, false)

	cluster.Kill(cluster.Leader("t", 1))
	found, err := p.LookupKey(t.Context(), "t", key)
	if err != nil || len(found.Holders) != 1 {
		t.Fatalf("lookup = %+v, %v, want one holder", found, err)
	}
	if h, day := found.Holders[0], 24*time.Hour; h.Partition != 1 || h.Offset != 0 || !h.Timestamp.Equal(at) || h.Remaining.Round(day) != 30*day {
		t.Errorf("holder = %+v, want offset 0 of partition 1 at %v for about 30 days", h, at)
	}
	if found, err := p.LookupKey(t.Context(), "t", "overridden"); err != nil || len(found.Holders) > 0 || found.Incomplete != nil {
		t.Errorf("lookup of an absent key = %+v, %v", found, err)
	}
}

func TestLookupKeyErrors(t *testing.T) {
	t.Parallel()
	want := func(ctx context.Context, p *Producer, cause error) {
		t.Helper()
		if _, err := p.LookupKey(ctx, "t", "a"); !errors.Is(err, cause) {
			t.Errorf("error = %v, want %v", err, cause)
		}
	}
	b, p := startKeyed(t, keyedTopic{partitions: 1}, "")
	want(t.Context(), p, errors.ErrUnsupported)
	b.keyed.Store(&keyedTopic{metadata: kerr.TopicAuthorizationFailed.Code})
	want(t.Context(), p, ErrAuthorization)
	b.keyed.Store(&keyedTopic{metadata: kerr.LeaderNotAvailable.Code})
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
	defer cancel()
	want(ctx, p, context.DeadlineExceeded)
	time.AfterFunc(10*time.Millisecond, func() { _ = p.Close() })
	want(t.Context(), p, ErrClosed)
}

func TestLongKeyIsRejectedBeforeItJoinsABatch(t *testing.T) {
	t.Parallel()
	topic, r := byHeader(), Record{IdempotencyKey: strings.Repeat("k", 1025)}
	b, p := startKeyed(t, topic, "")
	if _, _, err := exchange(t, b, p, r, 0); err != nil {
		t.Errorf("in partition scope: %v", err)
	}
	topic.scope = "topic"
	b, p = startKeyed(t, topic, "")
	_, _, err := exchange(t, b, p, r, 0)
	wantOutcome(t, err, ErrNotStored, kerr.InvalidRecord)
}

func TestAddedPartitionsCauseNoWarningInTopicScope(t *testing.T) {
	t.Parallel()
	for _, findDuplicates := range []bool{false, true} {
		topic := byHeader()
		topic.scope = "topic"
		b, p := startKeyed(t, topic, "metadata.max.age.ms=10", Option(producerconfig.NewOption(func(o *producerconfig.Options) {
			o.FindDuplicates, o.OnResize = findDuplicates, func(int) { t.Error("warned of added partitions") }
		})))
		for partitions := 0; partitions < 2; <-time.After(time.Millisecond) {
			view, err := p.awaitKeys(t.Context(), "t", time.Now().Add(time.Minute))
			if err != nil {
				t.Fatal(err)
			}
			partitions, topic.partitions = len(view.ends), 2
			b.keyed.Store(new(topic))
		}
	}
}
