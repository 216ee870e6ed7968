package api_test

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/server/request"
)

// Each node leads in turn, and drops one copy and one conflict.
func TestKeyTotalsSurviveLeaderChanges(t *testing.T) {
	t.Parallel()
	c, ctx := shared(t), testContext(t)
	const topic, record = "key-counts", `{"key":"a","value":"1"}`
	_, err := c.admin.CreateTopic(ctx, 1, 3, map[string]*string{"dedup.by": new("key"), "dedup.conflict": new("drop")}, topic)
	must(t, err)
	c.wantStored(t, topic, record, 0, false)
	for i, replicas := range [][]int32{{3, 1, 2}, {2, 3, 1}, {1, 2, 3}} {
		moved, err := c.admin.AlterPartitionAssignments(ctx, kadm.AlterPartitionAssignmentsReq{topic: {0: replicas}})
		must(t, errors.Join(err, moved.Error()))
		eventually(t, func() bool {
			_, err := c.admin.ElectLeaders(ctx, kadm.ElectPreferredReplica, kadm.TopicsSet{topic: {0: {}}})
			must(t, err)
			p := c.topicPage(t, topic).Partitions[0]
			return p.Keys != nil && p.Leader != nil && *p.Leader == replicas[0]
		})
		c.wantStored(t, topic, record, 0, true)
		c.wantStored(t, topic, `{"key":"a","value":"2"}`, 0, true)
		want := adminclient.KeyTotals{Stored: 1, Duplicate: int64(i + 1), Conflicting: int64(i + 1)}
		if k := c.topicPage(t, topic).Partitions[0].Keys; k.Duplicates != 2 || k.Conflicts != 1 || *k.Totals != want {
			t.Errorf("keys = %+v with the totals %+v, want the counts of one node and %+v", k, k.Totals, want)
		}
	}

	nobody := request.NewHTTPSession("User:nobody", netip.MustParseAddr("127.0.0.1"))
	client := c.client(t, kgo.Dialer(func(ctx context.Context, _, _ string) (net.Conn, error) {
		return c.nodes[0].Dial(ctx, nobody, request.NodeAddress(1))
	}))
	req := kmsg.NewPtrListOffsetsRequest()
	req.Topics = []kmsg.ListOffsetsRequestTopic{{Topic: topic, Partitions: []kmsg.ListOffsetsRequestTopicPartition{kmsg.NewListOffsetsRequestTopicPartition()}}}
	wire.RequestKeyStats(req)
	resp, err := req.RequestWith(ctx, client.SeedBrokers()[0])
	must(t, err)
	if counts := wire.KeyStatsOf(&resp.Topics[0].Partitions[0]); counts != nil {
		t.Errorf("a principal without DESCRIBE got the counts %+v", counts)
	}
}

func TestTopicShowsKeyScopeAndHeaderInAnotherCase(t *testing.T) {
	t.Parallel()
	c := shared(t)
	const topic = "key-spelling"
	c.postTopic(t, topic, smallTopic+`,"configs":{"dedup.by":"header","dedup.header.match":"exact","dedup.missing":"store","dedup.scope":"partition"}`)
	record := &kgo.Record{Topic: topic, Headers: []kgo.RecordHeader{{Key: "Idempotency-Key", Value: []byte("17")}}}
	must(t, c.client(t).ProduceSync(testContext(t), record).FirstErr())
	check := func(scope, spelling string, warnings int) {
		t.Helper()
		page, row := c.topicPage(t, topic), c.topicListing(t, "search="+topic).Topics[0]
		if k := page.Partitions[0].Keys; page.KeyScope != scope || row.DedupScope != scope || k.Spelling != spelling || len(page.Warnings) != warnings {
			t.Errorf("topic %+v with keys %+v is listed as %+v, want the scope %s and the spelling %q", page, k, row, scope, spelling)
		}
	}
	check("partition", "Idempotency-Key", 1)
	_, err := c.admin.AlterTopicConfigs(testContext(t), []kadm.AlterConfig{
		{Name: "dedup.scope", Value: new("topic")}, {Name: "dedup.header.match", Value: new("ignore-case")},
	}, topic)
	must(t, err)
	check("topic", "", 0)
}
