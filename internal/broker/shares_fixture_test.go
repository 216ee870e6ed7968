//go:build integration

package broker_test

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/kafka/share"
	"github.com/oncemq/oncemq/internal/testutil/brokertest"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
)

// The share group of a shareCluster, and the topic that it reads.
const (
	shareGroup = "billing"
	queueTopic = "payments"
)

// shareCluster is three nodes in virtual time.
type shareCluster struct {
	*pipeCluster
	kafka *kgo.Client
	admin *kadm.Client
}

// withShareCluster runs a test with a share group that has no delays.
func withShareCluster(t *testing.T, test func(*testing.T, *shareCluster), settings ...string) {
	synctest.Test(t, func(t *testing.T) {
		serveHTTP := func(node int, cfg *broker.Config) { cfg.HTTP = fmt.Sprint("127.0.0.1:", 8080+node) }
		c := &shareCluster{pipeCluster: startOnPipes(t, 3, brokertest.Settings(settings...), serveHTTP)}
		c.kafka = c.client()
		c.admin = kadm.NewClient(c.kafka)
		c.configureGroup("share.retry.backoff.ms=0")
		test(t, c)
	})
}

func (c *shareCluster) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

func (c *shareCluster) dialTCP(ctx context.Context, _, address string) (net.Conn, error) {
	conn, err := c.dial(ctx, address)
	if err != nil {
		return nil, &net.OpError{Op: "dial", Err: err}
	}
	return conn, nil
}

func (c *shareCluster) client(options ...kgo.Opt) *kgo.Client {
	client, err := kgo.NewClient(append([]kgo.Opt{
		kgo.SeedBrokers(c.Addr(1), c.Addr(2), c.Addr(3)), kgo.Dialer(c.dialTCP), kgo.DisableClientMetrics(),
		kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ManualFlushing(), kgo.MetadataMinAge(10 * time.Millisecond),
		kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.WithDecompressor(bubbleDecompressor{}),
	}, options...)...)
	c.must(err)
	c.t.Cleanup(client.Close)
	return client
}

// bubbleDecompressor replaces that of franz-go, whose finalizer for zstd would run outside the bubble.
type bubbleDecompressor struct{}

func (bubbleDecompressor) Decompress(src []byte, codec kgo.CompressionCodecType) ([]byte, error) {
	return record.NewDecompressor(record.WindowMax).Decompress(batch.Header{Attributes: int16(codec)}, src)
}

// assigned parses settings of the form NAME=VALUE.
func assigned(assignments []string) map[string]string {
	settings := map[string]string{}
	for _, a := range assignments {
		name, value, _ := strings.Cut(a, "=")
		settings[name] = value
	}
	return settings
}

// configureGroup sets the group's settings, and removes those without a value.
func (c *shareCluster) configureGroup(assignments ...string) {
	c.t.Helper()
	resource := kmsg.IncrementalAlterConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: shareGroup}
	for name, value := range assigned(assignments) {
		config := kmsg.IncrementalAlterConfigsRequestResourceConfig{Name: name, Value: &value}
		if value == "" {
			config.Op = kmsg.IncrementalAlterConfigOpDelete
		}
		resource.Configs = append(resource.Configs, config)
	}

	req := kmsg.IncrementalAlterConfigsRequest{Resources: []kmsg.IncrementalAlterConfigsRequestResource{resource}}
	resp, err := req.RequestWith(c.t.Context(), c.kafka)
	c.must(err)
	if r := resp.Resources[0]; r.ErrorCode != 0 {
		c.t.Fatalf("set %v: error %d: %s", assignments, r.ErrorCode, *r.ErrorMessage)
	}
}

// create creates a topic with the replicas of each partition, and lets all nodes learn of it.
func (c *shareCluster) create(name string, replicas [][]int32, settings ...string) *metadata.Topic {
	c.t.Helper()
	wanted := node.NewTopic{Name: name, Assignment: replicas, Settings: assigned(settings)}
	topic, err := c.Broker(int(replicas[0][0])).Node().CreateTopic(c.t.Context(), wanted, false)
	c.must(err)
	pass(time.Second)
	return topic
}

// produce sends the records of each partition of the queue as one batch.
func (c *shareCluster) produce(client *kgo.Client, records ...*kgo.Record) {
	c.t.Helper()
	first := kgo.AbortingFirstErrPromise(client)
	for _, r := range records {
		r.Topic = queueTopic
		client.Produce(c.t.Context(), r, first.Promise())
	}
	c.must(client.Flush(c.t.Context()))
	c.must(first.Err())
}

func (c *shareCluster) produceValues(values ...string) {
	c.t.Helper()
	var records []*kgo.Record
	for _, value := range values {
		records = append(records, kgo.StringRecord(value))
	}
	c.produce(c.kafka, records...)
}

// poll visits the records that a client gets within a time.
func (c *shareCluster) poll(client *kgo.Client, d time.Duration, visit func(*kgo.Record)) {
	ctx, cancel := context.WithTimeout(c.t.Context(), d)
	defer cancel()
	for ctx.Err() == nil {
		client.PollFetches(ctx).EachRecord(visit)
	}
}

// await waits up to five minutes until get returns text that contains want.
func (c *shareCluster) await(get func() string, want string) {
	c.t.Helper()
	for end := time.Now().Add(5 * time.Minute); !strings.Contains(get(), want); pass(time.Second) {
		if time.Now().After(end) {
			c.t.Fatalf("got:\n%s\nwant it to contain %q", get(), want)
		}
	}
}

// metrics returns a function that scrapes a node's series of share groups.
func (c *shareCluster) metrics(node int) func() string {
	return func() string {
		client := http.Client{Transport: &http.Transport{DialContext: c.dialTCP, DisableKeepAlives: true}}
		req, err := http.NewRequestWithContext(c.t.Context(), http.MethodGet, "http://"+c.Config(node).HTTP+"/metrics", http.NoBody)
		c.must(err)
		resp, err := client.Do(req)
		c.must(err)
		defer resp.Body.Close()
		body, err := io.ReadAll(resp.Body)
		c.must(err)

		other := func(line string) bool { return !strings.HasPrefix(line, "oncemq_share_group_") }
		return strings.Join(slices.DeleteFunc(slices.Collect(strings.Lines(string(body))), other), "")
	}
}

// shareSession is a share session on partition 0 of the queue. Unlike a client library, it makes only
// the requests that its test asks for.
type shareSession struct {
	c      *shareCluster
	conn   *kafkatest.Client
	member string
	topic  [16]byte
	epoch  int32
}

// coordinator waits for the leader of the only partition of __consumer_offsets.
func (c *shareCluster) coordinator() int32 {
	c.t.Helper()
	var found kadm.FindCoordinatorResponse
	c.await(func() string {
		found = c.admin.FindGroupCoordinators(c.t.Context(), shareGroup)[shareGroup]
		return fmt.Sprint(found.Err)
	}, "<nil>")
	return found.NodeID
}

// heartbeat joins the group with the epoch 0, and leaves it with -1.
func (c *shareCluster) heartbeat(member string, epoch int32) {
	c.t.Helper()
	req := kmsg.ShareGroupHeartbeatRequest{GroupID: shareGroup, MemberID: member, MemberEpoch: epoch}
	if epoch == 0 {
		req.SubscribedTopicNames = []string{queueTopic}
	}

	c.await(func() string {
		resp, err := req.RequestWith(c.t.Context(), c.kafka.Broker(int(c.coordinator())))
		if err != nil {
			return err.Error()
		}
		return fmt.Sprintf("error code %d.", resp.ErrorCode)
	}, "error code 0.")
}

func (c *shareCluster) session(member string, leader int, topic *metadata.Topic) *shareSession {
	conn := kafkatest.NewClient(c.t, c.connect(leader))
	c.t.Cleanup(conn.Close)
	return &shareSession{c: c, conn: conn, member: member, topic: topic.ID}
}

// wantFetch waits up to 10 s for records, and compares their ranges, each as FIRST-LAST#COUNT.
func (s *shareSession) wantFetch(want string) {
	s.c.t.Helper()
	req := kmsg.NewPtrShareFetchRequest()
	req.Version = 2
	req.GroupID, req.MemberID, req.ShareSessionEpoch = new(shareGroup), &s.member, s.epoch
	req.MaxWaitMillis, req.MinBytes, req.MaxRecords, req.BatchSize = 10_000, 1, 500, 500
	if s.epoch == 0 {
		req.Topics = []kmsg.ShareFetchRequestTopic{{TopicID: s.topic, Partitions: make([]kmsg.ShareFetchRequestTopicPartition, 1)}}
	}
	s.epoch++

	resp := kafkatest.Ask[*kmsg.ShareFetchResponse](s.conn, req)
	var got []string
	if resp.ErrorCode != 0 {
		got = append(got, fmt.Sprint("error ", resp.ErrorCode))
	}
	for _, topic := range resp.Topics {
		for _, p := range topic.Partitions {
			if p.ErrorCode != 0 {
				got = append(got, fmt.Sprint("partition error ", p.ErrorCode))
			}
			for _, r := range p.AcquiredRecords {
				got = append(got, fmt.Sprintf("%d-%d#%d", r.FirstOffset, r.LastOffset, r.DeliveryCount))
			}
		}
	}

	if strings.Join(got, " ") != want {
		s.c.t.Fatalf("%s fetched %q, want %q", s.member, got, want)
	}
}

// acknowledge acknowledges the offsets from first on, which must succeed.
func (s *shareSession) acknowledge(first int64, types ...share.AckType) {
	s.c.t.Helper()
	acks := kmsg.ShareAcknowledgeRequestTopicPartitionAcknowledgementBatch{FirstOffset: first, LastOffset: first + int64(len(types)) - 1}
	for _, t := range types {
		acks.AcknowledgeTypes = append(acks.AcknowledgeTypes, int8(t))
	}
	partition := kmsg.ShareAcknowledgeRequestTopicPartition{AcknowledgementBatches: []kmsg.ShareAcknowledgeRequestTopicPartitionAcknowledgementBatch{acks}}

	resp := kafkatest.Ask[*kmsg.ShareAcknowledgeResponse](s.conn, &kmsg.ShareAcknowledgeRequest{
		Version: 2, GroupID: new(shareGroup), MemberID: &s.member, ShareSessionEpoch: s.epoch,
		Topics: []kmsg.ShareAcknowledgeRequestTopic{{TopicID: s.topic, Partitions: []kmsg.ShareAcknowledgeRequestTopicPartition{partition}}},
	})
	s.epoch++
	if resp.ErrorCode != 0 || resp.Topics[0].Partitions[0].ErrorCode != 0 {
		s.c.t.Fatalf("%s acknowledged from offset %d: %+v", s.member, first, resp)
	}
}
