package producer_test

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/producer"
)

// hangTimeout limits every wait of a test. It only ends hangs.
const hangTimeout = 2 * time.Minute

func hangContext(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), hangTimeout)
	t.Cleanup(cancel)
	return ctx
}

// pause waits for d or until ctx ends.
func pause(ctx context.Context, d time.Duration) {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
}

// retryUntilNil calls try until it succeeds.
func retryUntilNil(t *testing.T, what string, try func(context.Context) error) {
	t.Helper()
	ctx := hangContext(t)
	for err := try(ctx); err != nil; err = try(ctx) {
		if pause(ctx, 10*time.Millisecond); ctx.Err() != nil {
			t.Fatalf("%s: %v", what, err)
		}
	}
}

// newProducer returns a producer with NAME=VALUE properties. It is aborted when the test ends.
func newProducer(t *testing.T, bootstrap string, assignments ...string) *producer.Producer {
	t.Helper()
	properties := map[string]string{"bootstrap.servers": bootstrap, "retry.backoff.ms": "10"}
	for _, assignment := range assignments {
		name, value, _ := strings.Cut(assignment, "=")
		properties[name] = value
	}
	p, err := producer.New(properties, producer.WithLogger(slog.New(slog.DiscardHandler)))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = p.Shutdown(t.Context()) })
	return p
}

func newKafkaClient(t *testing.T, bootstrap string, options ...kgo.Opt) *kgo.Client {
	t.Helper()
	return kafkatest.NewFranz(t, append(options,
		kgo.SeedBrokers(strings.Split(bootstrap, ",")...), kgo.MetadataMinAge(10*time.Millisecond))...)
}

// testTopic is a topic on any Kafka-compatible cluster. It inspects the topic without the producer.
type testTopic struct {
	t               *testing.T
	bootstrap, name string
	admin           *kadm.Client
}

// nameTopic returns a topic that is named after the test, without creating it.
func nameTopic(t *testing.T, bootstrap string) *testTopic {
	name := strings.NewReplacer("/", ".", "=", "-").Replace(t.Name())
	return &testTopic{t, bootstrap, name, kadm.NewClient(newKafkaClient(t, bootstrap))}
}

// create creates the topic with NAME=VALUE configs, and waits until its partitions have leaders.
func (tt *testTopic) create(partitions int32, assignments ...string) *testTopic {
	tt.t.Helper()
	configs := map[string]*string{}
	for _, assignment := range assignments {
		name, value, _ := strings.Cut(assignment, "=")
		configs[name] = &value
	}
	if _, err := tt.admin.CreateTopic(hangContext(tt.t), partitions, -1, configs, tt.name); err != nil {
		tt.t.Fatalf("create topic %s: %v", tt.name, err)
	}
	tt.endOffsets()
	return tt
}

// delete deletes the topic and waits until the broker no longer lists it.
func (tt *testTopic) delete() {
	tt.t.Helper()
	if _, err := tt.admin.DeleteTopic(hangContext(tt.t), tt.name); err != nil {
		tt.t.Fatalf("delete topic %s: %v", tt.name, err)
	}
	tt.admin = kadm.NewClient(newKafkaClient(tt.t, tt.bootstrap)) // without the old topic's metadata
	retryUntilNil(tt.t, "wait for the deletion", func(ctx context.Context) error {
		topics, err := tt.admin.ListTopics(ctx)
		if topics.Has(tt.name) {
			return errors.New("the topic is still listed")
		}
		return err
	})
}

func (tt *testTopic) endOffsets() (ends map[int32]kadm.ListedOffset) {
	tt.t.Helper()
	retryUntilNil(tt.t, "list offsets", func(ctx context.Context) error {
		listed, err := tt.admin.ListEndOffsets(ctx, tt.name)
		if ends = listed[tt.name]; len(ends) == 0 {
			return errors.Join(err, errors.New("no partitions"))
		}
		return errors.Join(err, listed.Error())
	})
	return ends
}

// read returns the records of each partition, indexed by offset.
func (tt *testTopic) read() map[int32][]*kgo.Record {
	tt.t.Helper()
	ends, ctx := tt.endOffsets(), hangContext(tt.t)
	consumer := newKafkaClient(tt.t, tt.bootstrap, kgo.ConsumeTopics(tt.name), kgo.FetchMaxWait(50*time.Millisecond))
	defer consumer.Close()
	logs := map[int32][]*kgo.Record{}
	for partition, end := range ends {
		for int64(len(logs[partition])) < end.Offset {
			fetches := consumer.PollFetches(ctx)
			if err := fetches.Err(); err != nil {
				tt.t.Fatalf("read topic %s: %v", tt.name, err)
			}
			fetches.EachRecord(func(r *kgo.Record) { logs[r.Partition] = append(logs[r.Partition], r) })
		}
	}
	return logs
}
