//go:build integration

package api_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/testutil/codectest"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
)

// The commit of a page is written as PARTITION:FROM>TO for each partition, so "0:1>2" moves the
// committed offset of partition 0 from 1 to 2. FROM is null if the group has no offset there.

// startConsumeCluster starts a cluster that stores compressed batches unchecked.
func startConsumeCluster(t *testing.T) *cluster {
	c := startNodes(t, func(_ int, cfg *broker.Config) { cfg.Settings["log.message.compressed.check.enable"] = "false" })
	c.admin = kadm.NewClient(c.client(t))
	c.serve(c.nodes[0].Dial)
	t.Cleanup(c.close)
	return c
}

func TestConsumeSurvivesAKillBetweenReadAndCommit(t *testing.T) {
	c := startConsumeCluster(t)
	var group string
	var victim int32 // node 1 has the API
	attempt := 0
	eventually(t, func() bool {
		attempt++
		group = fmt.Sprint("killed", attempt)
		victim = c.admin.FindGroupCoordinators(testContext(t), group)[group].NodeID
		return victim > 1
	})
	other := 2 + 3 - victim
	whole := c.newScript(t, "whole", [][]int32{{victim, 1, other}, {other, victim, 1}})
	half := c.newScript(t, "half", [][]int32{{victim}, {other}})
	whole.group, half.group = group, group
	var pages []consumedPage
	for _, s := range []script{whole, half} {
		s.produce(0, "a", "b", "c")
		s.produce(1, "d", "e", "f")
		s.commit(s.want("limit=2", "a d", "0:null>1 1:null>1"))
		pages = append(pages, s.want("limit=2", "b e", "0:1>2 1:1>2"))
	}
	c.kill(t, int(victim))
	whole.commit(pages[0])
	half.commit(pages[1])
	whole.commit(whole.want("", "c f", "0:2>3 1:2>3"))

	var page consumedPage
	eventually(t, func() bool {
		half.get("").want(t, 200, &page)
		return len(page.Records) > 0
	})
	if page.values() != "f" || page.moves(t) != "0:2>2 1:2>3" || !page.More || !strings.Contains(fmt.Sprint(page.Warnings), "cannot read partition 0") {
		t.Errorf("without a leader: %q, commit %s, more = %v, warnings %q", page.values(), page.moves(t), page.More, page.Warnings)
	}
	if got := c.do(t, "GET", "/v1/groups/new/records?topic=half&auto_offset_reset=latest", ""); got.status < 503 {
		t.Errorf("latest without the end of a partition: %d %s", got.status, got.body)
	}
}

func TestConsumeSkipsNothing(t *testing.T) {
	c := startConsumeCluster(t)
	t.Run("many partitions", func(t *testing.T) { checkManyPartitions(t, c) })
	t.Run("unreadable batch", func(t *testing.T) { checkUnreadableBatch(t, c) })
	t.Run("transactions", func(t *testing.T) { checkConsumedTransactions(t, c) })
	t.Run("largest record", func(t *testing.T) {
		s := c.newScript(t, "largest", [][]int32{{2}}, "max.message.bytes=67108864")
		value := strings.Repeat("x", 59<<20)
		s.produce(0, value)
		if pages := s.drain(""); len(pages) != 1 || pages[0].values() != value {
			t.Errorf("%d pages, the first with %d bytes", len(pages), len(pages[0].values()))
		}
	})
}

func checkManyPartitions(t *testing.T, c *cluster) {
	const partitions = 300
	c.createOn(t, "wide", slices.Repeat(oneOnEachNode, partitions/3)...)
	s := script{t, c, "wide", "wide"}
	var records []*kgo.Record
	var want, got []string
	for i := range 2 * partitions {
		want = append(want, fmt.Sprintf("%03d", i))
		records = append(records, valueRecord(int32(i%partitions), want[i], 1000))
	}
	c.sendBatches(t, s.topic, records)
	for _, page := range s.drain("") {
		got = append(got, strings.Fields(page.values())...)
	}
	if slices.Sort(got); !slices.Equal(got, want) || s.lag() != 0 {
		t.Errorf("%d records and a lag of %d, want each of %d once", len(got), s.lag(), len(want))
	}
}

func checkUnreadableBatch(t *testing.T, c *cluster) {
	s := c.newScript(t, "unreadable", [][]int32{{1}})
	s.produce(0, "before")
	b := append(make([]byte, batch.HeaderSize), "not a record"...)
	batch.PutHeader(b, 1, 1)
	req := kafkatest.Produce(9, -1, map[string][][]byte{s.topic: {codectest.Codecs[1].Compress(b)}})
	resp, err := req.RequestWith(testContext(t), c.client(t, kgo.MaxVersions(produceByName())).Broker(1))
	if must(t, err); resp.Topics[0].Partitions[0].ErrorCode != 0 {
		t.Fatalf("produce: %+v", resp.Topics[0].Partitions[0])
	}
	s.produce(0, "after")
	s.commit(s.want("", "before", "0:null>1"))
	if message := s.get("auto_offset_reset=earliest").wantError(t, 422, "CORRUPT_MESSAGE"); !strings.Contains(message, "offset 1 of partition 0") {
		t.Errorf("message %q names no offset", message)
	}
	s.send("POST", "reset", "", `{"topic":"unreadable","to":"2","execute":true}`).want(t, 200, nil)
	s.want("", "after", "0:2>3")
}

func produceByName() *kversion.Versions {
	versions := kversion.Stable()
	versions.SetMaxKeyVersion(kmsg.Produce.Int16(), 9)
	return versions
}

func checkConsumedTransactions(t *testing.T, c *cluster) {
	c.enableTransactions(t)
	s, ctx := c.newScript(t, "marked", [][]int32{{1, 2, 3}}), testContext(t)
	producer := c.client(t, kgo.TransactionalID("marked"), kgo.DefaultProduceTopic(s.topic))
	write := func(value string) {
		must(t, producer.BeginTransaction())
		must(t, producer.ProduceSync(ctx, kgo.StringRecord(value)).FirstErr())
	}
	write("committed")
	must(t, producer.EndTransaction(ctx, kgo.TryCommit))
	write("aborted")
	s.want("isolation_level=read_uncommitted", "aborted committed", "0:null>3")
	s.commit(s.want("", "committed", "0:null>2"))

	id, epoch, err := producer.ProducerID(ctx)
	must(t, err)
	pending := kmsg.NewPtrTxnOffsetCommitRequest()
	pending.TransactionalID, pending.Group, pending.ProducerID, pending.ProducerEpoch = "marked", s.group, id, epoch
	pending.Topics = []kmsg.TxnOffsetCommitRequestTopic{{Topic: s.topic, Partitions: []kmsg.TxnOffsetCommitRequestTopicPartition{{Offset: 3}}}}
	idle := s.want("", "", "0:2>2")
	eventually(t, func() bool {
		resp, err := pending.RequestWith(ctx, producer)
		return err == nil && resp.Topics[0].Partitions[0].ErrorCode == 0
	})
	c.do(t, "GET", "/v1/groups/marked/records?topic=marked", "").wantError(t, 503, "UNSTABLE_OFFSET_COMMIT")
	c.do(t, "POST", "/v1/groups/marked/offsets", string(idle.Commit)).wantError(t, 503, "UNSTABLE_OFFSET_COMMIT")

	must(t, producer.EndTransaction(ctx, kgo.TryAbort))
	eventually(t, func() bool { return s.read("").moves(t) == "0:2>4" })
	if s.commit(s.want("", "", "0:2>4")); s.lag() != 0 {
		t.Errorf("lag %d after an aborted record and its marker", s.lag())
	}
}
