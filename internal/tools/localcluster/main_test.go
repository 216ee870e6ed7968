package localcluster

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
	"go.uber.org/goleak"

	"github.com/oncemq/oncemq/internal/testutil/rawtest"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const topicName = "payments"

// testContext ends a wait that would otherwise hang the test.
func testContext(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	t.Cleanup(cancel)
	return ctx
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// startWithTopic starts a cluster that has one partition of topicName.
func startWithTopic(t *testing.T, cfg Config) *Cluster {
	t.Helper()
	c, err := Start(testContext(t), cfg)
	must(t, err)
	t.Cleanup(func() { _ = c.Close() }) // the tests that expect a result call Close themselves
	must(t, c.CreateTopic(testContext(t), topicName, 1, nil))
	return c
}

// dial connects to a node that leads the partition.
func dial(t *testing.T, c *Cluster, node int) (*rawclient.Client, rawclient.Topic) {
	t.Helper()
	client, err := rawclient.Dial(c.Addrs()[node-1], rawclient.Options{Timeout: time.Minute})
	must(t, err)
	t.Cleanup(func() { _ = client.Close() })
	topic, err := rawtest.FindTopic(client, topicName)
	must(t, err)
	return client, topic
}

func produceRequest(topic rawclient.Topic, partition int32, value string) *kmsg.ProduceRequest {
	return rawclient.ProduceRequest(9, topic, partition, rawclient.Plain([]byte(value)).Bytes())
}

// values returns the topic's values, separated by spaces.
func values(t *testing.T, c *Cluster) string {
	t.Helper()
	records, err := c.Records(testContext(t), topicName)
	must(t, err)
	var all []string
	for _, r := range records {
		all = append(all, string(r.Value))
	}
	return strings.Join(all, " ")
}
