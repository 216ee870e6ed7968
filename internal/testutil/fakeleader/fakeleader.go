// Package fakeleader serves fixed batches to code that fetches records, over pipes, so that its
// tests can run in virtual time.
package fakeleader

import (
	"context"
	"net"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
)

// Dial returns the dial function of a cluster in which every topic has one partition, led by node 1.
// Each fetch gets all the batches, of which there must be at least one.
func Dial(t *testing.T, batches ...[]byte) func(context.Context, int32) (net.Conn, error) {
	last, ok := batch.ParseHeader(batches[len(batches)-1])
	if !ok {
		t.Fatal("the last batch has no valid header")
	}

	partition := kmsg.NewFetchResponseTopicPartition()
	partition.HighWatermark = int64(last.NextOffset())
	partition.LastStableOffset = partition.HighWatermark
	partition.RecordBatches = slices.Concat(batches...)
	fetched := []kmsg.FetchResponseTopic{{Partitions: []kmsg.FetchResponseTopicPartition{partition}}}
	described := []kmsg.MetadataResponseTopic{{Partitions: []kmsg.MetadataResponseTopicPartition{{Leader: 1}}}}

	return func(context.Context, int32) (net.Conn, error) {
		here, there := net.Pipe()
		go func() {
			for call := range kafkatest.Calls(t, there) {
				switch req := call.Request.(type) {
				case *kmsg.MetadataRequest:
					call.Respond(&kmsg.MetadataResponse{Version: req.Version, Topics: described})
				case *kmsg.FetchRequest:
					call.Respond(&kmsg.FetchResponse{Version: req.Version, Topics: fetched})
				default:
					t.Errorf("unexpected request %T", req)
				}
			}
		}()
		return here, nil
	}
}

// TwoRecords returns a batch with the values "a" and "b". They are not compressed, so the batch cannot
// be decoded if it claims a codec.
func TwoRecords(base batch.Offset, codec int8) []byte {
	b := record.Append(record.Append(make([]byte, batch.HeaderSize), 0, nil, []byte("a")), 1, nil, []byte("b"))
	batch.PutHeader(b, 2, 1)
	batch.SetCodec(b, codec)
	batch.SetOffsetAndTerm(b, base, 1)
	return b
}
