package kafkatest

import (
	"errors"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
)

// ProduceTogether sends records to partition 0 of their topics, in one batch for each topic.
func ProduceTogether(t testing.TB, addr string, records ...*kgo.Record) {
	t.Helper()
	partitioned := make(partitionedHook, len(records))
	client, err := kgo.NewClient(
		kgo.SeedBrokers(addr), kgo.ManualFlushing(), kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.WithHooks(partitioned))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()

	// A flush that begins while the client still adds the records to their batch can split it.
	results := make(chan error, len(records))
	for _, r := range records {
		client.Produce(t.Context(), r, func(_ *kgo.Record, err error) { results <- err })
	}
	for range records {
		select {
		case <-partitioned:
		case err := <-results:
			t.Fatal(err)
		}
	}

	err = client.Flush(t.Context())
	for range records {
		err = errors.Join(err, <-results)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// partitionedHook gets an element for each record that has joined a batch.
type partitionedHook chan struct{}

// OnProduceRecordPartitioned implements kgo.HookProduceRecordPartitioned.
func (h partitionedHook) OnProduceRecordPartitioned(*kgo.Record, int32) { h <- struct{}{} }
