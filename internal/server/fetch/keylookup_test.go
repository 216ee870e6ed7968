package fetch_test

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// The fake partition holds each numeric key at that offset.
func TestKeyLookup(t *testing.T) {
	node := fakenode.New()
	node.AddTopic("t", 1)
	p := node.At("t", 0)
	p.Append(gappedBatch(rawclient.Codecs[1]))
	servertest.Run(t, request.Config{}, node, func(t *testing.T, _ *servertest.Harness, c *kafkatest.Client) {
		// Each request names the partition once for each result.
		expect := func(key string, results ...string) {
			t.Helper()
			req := &kmsg.ListOffsetsRequest{Version: 6, Topics: []kmsg.ListOffsetsRequestTopic{{Topic: "t"}}}
			for range results {
				req.Topics[0].Partitions = append(req.Topics[0].Partitions, kmsg.ListOffsetsRequestTopicPartition{CurrentLeaderEpoch: -1, Timestamp: -1})
			}
			wire.RequestKeyLookup(req, []byte(key))
			for i, row := range kafkatest.Ask[*kmsg.ListOffsetsResponse](c, req).Topics[0].Partitions {
				got := fmt.Sprint("error ", row.ErrorCode)
				if window, ok := wire.KeyWindowOf(&row); ok {
					got = fmt.Sprintf("%d for %v, timestamp %v", row.Offset, window, row.Timestamp != -1)
				}
				if got != results[i] {
					t.Errorf("key %.10q: %s, want %s", key, got, results[i])
				}
			}
		}
		for _, by := range []string{"content", "header"} {
			expect("2", "error 42")
			topic, _ := node.Topics().ByName("t")
			if err := node.AlterTopic(t.Context(), topic, metadata.Change{Set: map[string]string{"dedup.by": by}}); err != nil {
				t.Fatal(err)
			}
		}
		expect("2", "2 for 1m0s, timestamp true", "error 42")
		expect("1", "1 for 1m0s, timestamp false") // compacted away
		expect("4", "4 for 1m0s, timestamp false")
		expect(strings.Repeat("k", wire.LookupKeyBytesMax), "-1 for 0s, timestamp false")
		expect(strings.Repeat("k", wire.LookupKeyBytesMax+1), "error 42")
		expect("", "error 42")

		node.RefreshFunc = func() error { return context.DeadlineExceeded }
		expect("absent", "error 6")
		node.RefreshFunc = nil

		// A record that cannot be read must not pass for a deleted one.
		p.SetStatus(func(s *partition.Status) { s.Withholding, s.Compaction.Mark = true, 5 })
		expect("2", "error 78")
	})
}
