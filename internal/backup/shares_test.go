package backup

import (
	"bytes"
	"context"
	"fmt"
	"path"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/kafka/share"
	"github.com/oncemq/oncemq/internal/offline"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

// setShareOffset sets the start offset of the share group "workers" in orders/0.
func (n *testNode) setShareOffset(start int64) {
	n.t.Helper()
	n.setOffsetOf("workers", start)
}

func (n *testNode) setOffsetOf(group string, start int64) {
	n.t.Helper()
	req := &kmsg.AlterShareGroupOffsetsRequest{GroupID: group, Topics: []kmsg.AlterShareGroupOffsetsRequestTopic{{
		Topic: "orders", Partitions: []kmsg.AlterShareGroupOffsetsRequestTopicPartition{{StartOffset: start}},
	}}}
	resp, err := req.RequestWith(n.t.Context(), n.client)
	if noError(n.t, err); resp.ErrorCode != 0 || resp.Topics[0].Partitions[0].ErrorCode != 0 {
		n.t.Fatalf("AlterShareGroupOffsets = %+v", resp)
	}
}

// work accepts the records of orders/0 up to the offset last, which must all be delivered for the first
// time. It returns the first offset.
func (n *testNode) work(last int64) int64 {
	n.t.Helper()
	ctx, cancel := context.WithTimeout(n.t.Context(), time.Minute)
	defer cancel()
	client, err := kgo.NewClient(kgo.SeedBrokers(n.Addr()), kgo.ShareGroup("workers"), kgo.ConsumeTopics("orders"),
		kgo.FetchMaxWait(10*time.Millisecond), kgo.MetadataMinAge(10*time.Millisecond))
	noError(n.t, err)
	defer client.Close()

	var offsets []int64
	for !slices.Contains(offsets, last) {
		fetches := client.PollFetches(ctx)
		noError(n.t, fetches.Err())
		for r := range fetches.RecordsAll() {
			if r.DeliveryCount() != 1 || len(offsets) > 0 && r.Offset != offsets[len(offsets)-1]+1 {
				n.t.Fatalf("after %v: offset %d with the delivery count %d", offsets, r.Offset, r.DeliveryCount())
			}
			offsets = append(offsets, r.Offset)
			r.Ack(kgo.AckAccept)
		}
	}
	noError(n.t, client.FlushAcks(ctx))
	return offsets[0]
}

// sharePosition returns what the partition orders/0 itself has for its only share group.
func (n *testNode) sharePosition() share.Position {
	n.t.Helper()
	topic, _ := n.Node().Topics().ByName("orders")
	p, _ := n.Node().Partition(topic.ID, 0)
	progress, err := p.Shares().Progress(n.t.Context())
	if noError(n.t, err); len(progress) != 1 {
		n.t.Fatalf("share groups = %+v, want one", progress)
	}
	return progress[0].Position
}

// startShareNode returns a node whose share group started at offset 5 and has finished offsets up to 19.
// Its state is in share frames and, after 20 more records, in a snapshot.
func startShareNode(t *testing.T) *testNode {
	n := startFilledNode(t)
	n.setShareOffset(5)
	if first := n.work(19); first != 5 {
		t.Fatalf("the first record has offset %d, want 5", first)
	}
	n.produce("orders", 20)
	return n
}

func TestRestoredShareGroupResumesUnderANewStateID(t *testing.T) {
	n, disk := startShareNode(t), memfs.New()
	before := n.sharePosition()
	n.backUp(disk)
	_, err := restore(t, disk, nil)
	noError(t, err)

	ids := map[share.StateID]bool{before.ID: true}
	for range 2 {
		restored, r := startRestored(t, disk)
		if len(r.Lowered)+len(r.Raised) > 0 {
			t.Errorf("moved offsets = %v and %v, want none", r.Lowered, r.Raised)
		}

		if first := restored.work(39); first != 20 {
			t.Errorf("the first record has offset %d, want 20", first)
		}
		ids[restored.sharePosition().ID] = true
	}
	if len(ids) != 3 {
		t.Errorf("the original and two restores have %d state IDs, want 3", len(ids))
	}
}

func brokerAtVersion5(cfg *broker.Config) { cfg.OldestVersion = true }

func TestRestoredShareGroupKeepsItsDefaults(t *testing.T) {
	n, disk := startNode(t, memfs.New(), brokerAtVersion5), memfs.New()
	n.create("orders", 1)
	n.setShareOffset(0)
	n.backUp(disk)

	restored, _ := startRestored(t, disk)
	restored.setOffsetOf("new", 0)
	for group, want := range map[string]string{"workers": "latest", "new": "earliest"} {
		req := kmsg.DescribeConfigsRequest{Resources: []kmsg.DescribeConfigsRequestResource{
			{ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: group, ConfigNames: []string{"share.auto.offset.reset"}},
		}}
		resp, err := req.RequestWith(t.Context(), restored.client)
		noError(t, err)
		if got := resp.Resources[0]; got.ErrorCode != 0 || *got.Configs[0].Value != want {
			t.Errorf("group %s is described as %+v, want %s", group, got, want)
		}
	}
}

// crowdOut starts other share groups in orders/0 until the group "workers" has given way to them.
func (n *testNode) crowdOut() {
	n.t.Helper()
	topic, _ := n.Node().Topics().ByName("orders")
	for i := range share.GroupsPerPartition {
		group := fmt.Sprint("crowd-", i)
		n.setOffsetOf(group, 0)

		req := kmsg.NewPtrShareFetchRequest()
		req.GroupID, req.MemberID = &group, new("m")
		req.MaxWaitMillis, req.MinBytes, req.MaxRecords, req.BatchSize = 60_000, 1, 1, 1
		req.Topics = []kmsg.ShareFetchRequestTopic{{TopicID: topic.ID, Partitions: make([]kmsg.ShareFetchRequestTopicPartition, 1)}}
		resp, err := req.RequestWith(n.t.Context(), n.client.Broker(1))
		if noError(n.t, err); len(resp.Topics) == 0 || len(resp.Topics[0].Partitions[0].AcquiredRecords) == 0 {
			n.t.Fatalf("group %s got %+v, want a record", group, resp)
		}
	}
}

// The backup has no state of the group in its partition, and no periodic report has been made.
func TestRestoredShareGroupResumesWhereItGaveWay(t *testing.T) {
	n, disk := startShareNode(t), memfs.New()
	n.crowdOut()
	n.backUp(disk)

	restored, _ := startRestored(t, disk)
	if first := restored.work(39); first != 20 {
		t.Errorf("the first record has offset %d, want 20", first)
	}
}

func TestRestoreLowersShareOffsetBeyondTheLog(t *testing.T) {
	n, disk := startFilledNode(t), memfs.New()
	n.setShareOffset(23)
	n.backUp(disk)

	restored, r := startRestored(t, disk)
	restored.produce("orders", 5)
	want := []LoweredOffset{{"workers", "orders", 0, 23, 20}}
	if first := restored.work(24); first != 20 || !slices.Equal(r.Lowered, want) {
		t.Errorf("lowered = %v, first offset = %d; want %v", r.Lowered, first, want)
	}
}

// The group has finished records whose offsets the loss frees, in its partition and at its coordinator.
func TestShareGroupSkipsNoNewRecordAfterAnAcceptedLoss(t *testing.T) {
	// A corrupt batch costs the end of the log only if no snapshot follows it.
	n := startShareNode(t)
	n.stop()
	n = startNode(t, n.fs, func(cfg *broker.Config) { cfg.Settings["log.segment.entries"] = "1000" })

	n.produceValue("corrupt this") // offset 40
	n.produce("orders", 1)
	n.setShareOffset(42)
	n.produce("orders", 1)
	n.work(42)
	topic, _ := n.Node().Topics().ByName("orders")
	n.stop()

	env := nodetest.OfflineEnv(n.fs, 1)
	found, err := offline.Inspect(env, dataDir)
	noError(t, err)
	for _, g := range found.Groups {
		if !g.Opens || len(g.Findings)+len(g.Warnings) > 0 {
			t.Fatalf("inspection of intact files = %+v", g)
		}
	}

	n.corruptValue(raftid.Group(topic.Partitions[0].Group), "corrupt this")
	plan, err := offline.DiscardCorrupt(env, dataDir, "orders", 0, nodetest.Confirmed, nodetest.Confirmed)
	noError(t, err)
	if g := plan.Groups; len(g) != 1 || g[0].Name != "workers" || g[0].Resume != 40 || !g[0].Clamped {
		t.Fatalf("affected groups = %+v, want workers at offset 40", g)
	}

	n = startNode(t, n.fs)
	n.produce("orders", 5)
	if first := n.work(44); first != 40 {
		t.Errorf("the first record has offset %d, want 40", first)
	}
}

func (n *testNode) produceValue(value string) {
	n.t.Helper()
	noError(n.t, n.client.ProduceSync(n.t.Context(), &kgo.Record{Topic: "orders", Value: []byte(value)}).FirstErr())
}

// corruptValue flips a bit of a record's value in the segments of a stopped node.
func (n *testNode) corruptValue(group raftid.Group, value string) {
	dir := (&target{dir: dataDir}).groupDir(group)
	for _, name := range names(n.t, n.fs, dir) {
		nodetest.RewriteFile(n.t, n.fs, path.Join(dir, name), func(b []byte) []byte {
			return bytes.Replace(b, []byte(value), []byte(strings.ToUpper(value[:1])+value[1:]), 1)
		})
	}
}
