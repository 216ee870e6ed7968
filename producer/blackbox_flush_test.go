package producer_test

import (
	"errors"
	"reflect"
	"testing"
	"time"

	"github.com/oncemq/oncemq/oncemqtest"
	"github.com/oncemq/oncemq/producer"
)

func TestFlushAndCloseReturnTheFailedRecords(t *testing.T) {
	t.Parallel()
	ctx, cluster := hangContext(t), oncemqtest.Start(t)
	cluster.CreateTopicWithConfigs("payments", 2, map[string]string{"dedup.by": "header", "dedup.missing": "store"})
	p := newProducer(t, cluster.BootstrapServers())
	// The first record does not enter the buffer, and the broker rejects the second one's timestamp.
	record := func(partition int32) producer.Record {
		return producer.Record{
			Topic: "payments", Partition: &partition, Key: []byte("k"), Value: []byte("v"), IdempotencyKey: "i",
			Headers: []producer.Header{{Key: "h", Value: []byte("x")}}, Timestamp: time.UnixMilli(1 << 42),
		}
	}
	for _, report := range []func() error{func() error { return p.Flush(ctx) }, p.Close} {
		for _, r := range []producer.Record{record(-1), record(0)} {
			p.SendAsync(ctx, r, nil)
			r.Key[0], r.Value[0], r.Headers[0].Value[0], *r.Partition = 0, 0, 0, 9
		}
		p.SendAsync(ctx, producer.Record{Topic: "payments", Partition: new(int32(1))}, nil)
		err := report()
		failures, ok := errors.AsType[*producer.FlushError](err)
		if !ok || len(failures.Failed) != 2 || failures.Omitted != 0 {
			t.Fatalf("error = %v, want a FlushError with 2 records", err)
		}
		for i, f := range failures.Failed {
			if want := record(int32(i - 1)); !reflect.DeepEqual(f.Record, want) || !errors.Is(f.Err, producer.ErrNotStored) {
				t.Errorf("failure %d = %+v, want %+v not stored", i, f, want)
			}
		}
	}
}

func TestFlushReturnsASingleFailureAsItsSendError(t *testing.T) {
	t.Parallel()
	p := newProducer(t, oncemqtest.Start(t).BootstrapServers())
	p.SendAsync(t.Context(), producer.Record{Value: []byte("v")}, nil) // no topic
	err := p.Flush(t.Context())
	if reflect.TypeOf(err) != reflect.TypeFor[*producer.SendError]() {
		t.Errorf("Flush() returned a %T, want a *SendError", err)
	}
	failures, ok := errors.AsType[*producer.FlushError](err)
	if !ok || len(failures.Failed) != 1 || string(failures.Failed[0].Record.Value) != "v" {
		t.Fatalf("error = %v, want a FlushError with the record", err)
	}
	if errors.As(failures.Failed[0].Err, &failures) {
		t.Error("a record's own error has a FlushError")
	}
}

func TestFailedRecordsAreLimitedLikeTheBuffer(t *testing.T) {
	t.Parallel()
	p := newProducer(t, oncemqtest.Start(t).BootstrapServers(), "buffer.memory=100000")
	for size, kept := range map[int]int{0: 50_000, 1000: 100} {
		for range kept + 3 {
			p.SendAsync(t.Context(), producer.Record{Value: make([]byte, size)}, nil) // no topic
		}
		err := p.Flush(t.Context())
		if failures, ok := errors.AsType[*producer.FlushError](err); !ok || len(failures.Failed) != kept || failures.Omitted != 3 {
			t.Errorf("Flush() = %v, want %d records and 3 omitted", err, kept)
		}
	}
}
