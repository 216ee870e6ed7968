package fetch_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/keylookup"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/testutil/codectest"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
)

// The fake partition holds each numeric key at that offset.
func TestKeyLookup(t *testing.T) {
	node := fakenode.New()
	node.AddTopic("t", 1)
	p := node.At("t", 0)
	p.Append(gappedBatch(codectest.Codecs[1]))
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

		// The node has yet to apply the change that turns the keys on.
		setBy := func(by string) error {
			topic, _ := node.Topics().ByName("t")
			return node.AlterTopic(t.Context(), topic, metadata.Change{Set: map[string]string{"dedup.by": by}})
		}
		if err := setBy("content"); err != nil {
			t.Fatal(err)
		}
		node.RefreshFunc = func() error { return context.DeadlineExceeded }
		expect("2", "error 6")
		node.RefreshFunc = func() error { return setBy("header") }
		expect("1", "1 for 1m0s, timestamp false") // compacted away
		expect("4", "4 for 1m0s, timestamp false")
		expect(strings.Repeat("k", wire.LookupKeyBytesMax), "-1 for 0s, timestamp false")
		expect(strings.Repeat("k", wire.LookupKeyBytesMax+1), "error 42")
		expect("", "error 42")

		node.RefreshFunc = func() error { return context.DeadlineExceeded }
		expect("absent", "-1 for 0s, timestamp false") // a lease is enough
		node.LeaseExpired.Store(true)
		expect("absent", "error 6")
		node.RefreshFunc = nil

		// A record that cannot be read must not pass for a deleted one.
		p.SetStatus(func(s *partition.Status) { s.Withholding, s.Compaction.Mark = true, 5 })
		expect("2", "error 78")
	})
}

// The node learns of partition 1 only when it confirms its metadata. Partition 0 alone must not make
// a key absent.
func TestKeyIsAbsentOnlyIfEveryCurrentPartitionSaysSo(t *testing.T) {
	node := fakenode.New()
	topic := node.AddTopic("t", 1)
	if err := node.AlterTopic(t.Context(), topic, metadata.Change{Set: map[string]string{"dedup.by": "key"}}); err != nil {
		t.Fatal(err)
	}
	node.At("t", 0).Append(kafkatest.Plain(1, "x"))
	added := fakenode.NewPartition()
	node.Partitions[fakenode.Key{Topic: topic.ID, Index: 1}] = added
	setReady := func(ready bool) { added.SetStatus(func(s *partition.Status) { s.Ready = ready }) }
	setReady(false)
	node.RefreshFunc = sync.OnceValue(func() error { return node.AddPartitions(t.Context(), topic, 2, [][]int32{{fakenode.ID}}, false) })
	servertest.Run(t, request.Config{}, node, func(t *testing.T, h *servertest.Harness, _ *kafkatest.Client) {
		client := h.FranzClient(t)
		defer client.Close()
		find := func(key string) (keylookup.Result, error) {
			return keylookup.Find(t.Context(), client, "t", []byte(key))
		}
		if _, err := find("absent"); !errors.Is(err, keylookup.ErrUnavailable) || !strings.Contains(err.Error(), "partition 1 was not checked") {
			t.Errorf("absent key: error = %v, want that partition 1 is unavailable", err)
		}
		if found, err := find("0"); err != nil || len(found.Holders) != 1 || found.Incomplete == nil {
			t.Errorf("key of partition 0 = %+v, %v, want an incomplete result with that holder", found, err)
		}
		time.AfterFunc(keylookup.Timeout/2, func() { setReady(true) })
		if found, err := find("absent"); err != nil || len(found.Holders) > 0 {
			t.Errorf("absent key while partition 1 returns = %+v, %v, want no holder", found, err)
		}
	})
}
