package server_test

import (
	"context"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/server"
	"github.com/oncemq/oncemq/internal/testutil/codectest"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

func compactedNode(partitions int32) *fakenode.Node {
	node := fakenode.New()
	node.AddTopic("t", int(partitions))
	for i := range partitions {
		node.At("t", i).State.NeedsKeys = true
	}
	return node
}

func recordErrorIndexes(p kmsg.ProduceResponseTopicPartition) (indexes []int32) {
	for _, e := range p.ErrorRecords {
		if e.ErrorMessage != nil {
			indexes = append(indexes, e.RelativeOffset)
		}
	}
	return indexes
}

// Keys are checked even where the broker otherwise trusts compressed batches.
func TestKeylessRecordsAreNamed(t *testing.T) {
	b := rawclient.Plain(make([][]byte, 4)...)
	b.Keys = [][]byte{[]byte("a"), nil, {}}
	servertest.Run(t, server.Config{NoCompressedCheck: true}, compactedNode(1), func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		for _, codec := range codectest.Codecs {
			for version, want := range map[int16][]int32{7: nil, 8: {1, 3}, 12: {1, 3}} {
				resp := kafkatest.Ask[*kmsg.ProduceResponse](c, kafkatest.ProduceOne(version, -1, codec.Compress(b.Bytes())))
				if p := resp.Topics[0].Partitions[0]; p.ErrorCode != 87 || !slices.Equal(recordErrorIndexes(p), want) {
					t.Errorf("%s, v%d: %+v, want code 87 for the records %v", codec.Name, version, p, want)
				}
			}
		}
		b.Records = b.Records[:1]
		kafkatest.WantProduced(t, kafkatest.RoundTrip(c, kafkatest.ProduceOne(9, -1, b.Bytes())), storedAt(0))
	})
}

func TestRecordErrorsAreLimited(t *testing.T) {
	b := rawclient.Plain(make([][]byte, 1500)...).Bytes()
	servertest.Run(t, server.Config{}, compactedNode(3), func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		resp := kafkatest.Ask[*kmsg.ProduceResponse](c, kafkatest.Produce(9, -1, map[string][][]byte{"t": {b, b, b}}))
		for i, want := range []int{1500, 548, 1} {
			if p := resp.Topics[0].Partitions[i]; p.ErrorCode != 87 || len(p.ErrorRecords) != want {
				t.Errorf("partition %d: code %d with %d record errors, want 87 with %d", i, p.ErrorCode, len(p.ErrorRecords), want)
			}
		}
	})
}

func TestKeylessRecordIsRejectedOnlyOnConfirmedMetadata(t *testing.T) {
	node := compactedNode(1)
	p := node.At("t", 0)
	keyless, keyed := rawclient.Idempotent(1, 0, 0, nil), rawclient.Idempotent(1, 0, 1, nil)
	keyed.Keys = [][]byte{{'k'}}
	servertest.Run(t, server.Config{}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		send := func(b rawclient.Batch, refresh func() error, want string) {
			t.Helper()
			node.Mu.Lock()
			node.RefreshFunc = refresh
			node.Mu.Unlock()
			kafkatest.WantProduced(t, kafkatest.RoundTrip(c, kafkatest.ProduceOne(9, -1, b.Bytes())), want)
		}
		unavailable := func() error { return context.DeadlineExceeded }
		send(keyless, unavailable, failedWith(kerr.NotLeaderForPartition))
		send(keyed, unavailable, storedAt(0)) // needs no confirmation; the fake partition accepts any sequence
		p.Mu.Lock()
		if want := (batch.Identity{ID: 1}); !slices.Contains(p.Expected, want) {
			t.Errorf("the partition expects retries of %+v, want %+v", p.Expected, want)
		}
		p.Mu.Unlock()
		send(keyless, func() error { // another node has turned compaction off
			p.Mu.Lock()
			defer p.Mu.Unlock()
			p.State.NeedsKeys = false
			return nil
		}, storedAt(1))
	})
}
