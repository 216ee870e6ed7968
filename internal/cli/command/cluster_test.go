//go:build integration

package command

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/testutil/brokertest"
	"github.com/oncemq/oncemq/internal/testutil/rawtest"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// startCluster starts three nodes, in the racks r0 to r2.
func startCluster(t *testing.T) *brokertest.Cluster {
	t.Helper()
	return brokertest.Start(t, 3, brokertest.OnDisk, brokertest.HTTP, func(node int, cfg *broker.Config) {
		cfg.Rack = fmt.Sprint("r", node-1)
		cfg.Settings["min.insync.replicas"] = "2"
	})
}

// allPartitionsLed reports whether all three partitions of topic "t" have a leader.
func allPartitionsLed(m kadm.Metadata) bool {
	for _, p := range m.Topics["t"].Partitions {
		if p.Err != nil {
			return false
		}
	}
	return len(m.Topics["t"].Partitions) == 3
}

// Every broker reports the whole cluster and accepts every request. Each record is stored once, and
// clients keep working while a broker is stopped.
func TestClusterServesThroughBrokerRestart(t *testing.T) {
	cluster := startCluster(t)
	seeds := []string{cluster.Addr(1), cluster.Addr(2), cluster.Addr(3)}
	client, admin := newClient(t, kgo.SeedBrokers(seeds...), kgo.DefaultProduceTopic("t"))
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	value := "2"
	created, err := admin.CreateTopics(ctx, 3, -1, map[string]*string{"min.insync.replicas": &value}, "t")
	if err != nil || created["t"].Err != nil || created["t"].ReplicationFactor != 3 || created["t"].NumPartitions != 3 {
		t.Fatalf("CreateTopics() = %+v, %v", created, err)
	}
	for i, seed := range seeds {
		_, one := newClient(t, kgo.SeedBrokers(seed))
		got := awaitMetadata(ctx, t, one, allPartitionsLed)
		if rack := got.Brokers[i].Rack; len(got.Brokers) != 3 || rack == nil || *rack != fmt.Sprint("r", i) {
			t.Errorf("broker %d: %+v", i, got.Brokers)
		}
		for _, p := range got.Topics["t"].Partitions {
			if p.Leader < 1 || p.LeaderEpoch < 1 || len(p.Replicas) != 3 || len(p.OfflineReplicas) > 0 {
				t.Errorf("broker %d: %+v", i, p)
			}
		}
	}
	produce := func(from int) {
		t.Helper()
		for i := range 30 {
			if err := client.ProduceSync(ctx, &kgo.Record{Partition: int32(i % 3), Value: fmt.Append(nil, from+i)}).FirstErr(); err != nil {
				t.Fatal(err)
			}
		}
	}
	produce(0)
	cluster.Stop(2)
	produce(30) // two of three are a majority
	cluster.Restart(2)
	produce(60)
	set := kadm.TopicsSet{}
	set.Add("t", 0, 1, 2)
	for elected := false; !elected; { // the preferred leader must rejoin the ISR first
		results, err := admin.ElectLeaders(ctx, kadm.ElectPreferredReplica, set)
		if err != nil {
			t.Fatal(err)
		}
		elected = true
		for _, r := range results["t"] {
			elected = elected && (r.Err == nil || errors.Is(r.Err, kerr.ElectionNotNeeded))
		}
	}
	produce(90)
	ends, err := admin.ListEndOffsets(ctx, "t")
	if err != nil {
		t.Fatal(err)
	}
	for i := range int32(3) {
		if end, ok := ends.Lookup("t", i); !ok || end.Err != nil || end.Offset != 40 {
			t.Errorf("partition %d: end offset = %+v, want 40", i, end)
		}
	}
	wantConsumed(t, ctx, seeds[1])
}

// wantConsumed checks that the topic has the values 0 to 119, each once and in order within its
// partition.
func wantConsumed(t *testing.T, ctx context.Context, seed string) {
	t.Helper()
	consumer, _ := newClient(t, kgo.SeedBrokers(seed), kgo.ConsumeTopics("t"))
	got := make([][]string, 3)
	for n := 0; n < 120; {
		fetches := consumer.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			t.Fatal(err)
		}
		fetches.EachRecord(func(r *kgo.Record) {
			got[r.Partition] = append(got[r.Partition], string(r.Value))
			n++
		})
	}
	for p := range got {
		var want []string
		for i := p; i < 120; i += 3 {
			want = append(want, fmt.Sprint(i))
		}
		if strings.Join(got[p], " ") != strings.Join(want, " ") {
			t.Errorf("partition %d: values = %v", p, got[p])
		}
	}
}

// The leader stops with five batches in flight, and all five are retried at the next leader. Each
// is stored once, at the acknowledged offset.
func TestRetriesAfterLeadershipTransferAreDeduplicated(t *testing.T) {
	cluster := startCluster(t)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	_, admin := newClient(t, kgo.SeedBrokers(cluster.Addr(1), cluster.Addr(2), cluster.Addr(3)))
	if created, err := admin.CreateTopics(ctx, 1, 3, nil, "t"); err != nil || created["t"].Err != nil {
		t.Fatalf("CreateTopics() = %+v, %v", created, err)
	}
	leads := func(other int32) func(m kadm.Metadata) bool {
		return func(m kadm.Metadata) bool {
			p, ok := m.Topics["t"].Partitions[0]
			return ok && p.Err == nil && p.Leader != other
		}
	}
	old := awaitMetadata(ctx, t, admin, leads(-1)).Topics["t"].Partitions[0].Leader
	c := connect(t, cluster.Addr(int(old)))
	id, _, err := c.InitProducerID()
	if err != nil {
		t.Fatal(err)
	}
	topic, err := rawtest.FindTopic(c, "t")
	if err != nil {
		t.Fatal(err)
	}
	batches := make([][]byte, 5)
	for i := range batches {
		batches[i] = rawclient.Idempotent(id, 0, batch.Sequence(i), fmt.Append(nil, i)).Bytes()
		if err := c.Send(rawclient.ProduceRequest(rawclient.ProduceVersion, topic, 0, batches[i])); err != nil {
			t.Fatal(err)
		}
	}
	var codes []int16
	var stopping sync.WaitGroup
	for i := range batches {
		response, err := rawtest.ReceiveProduce(c)
		if err != nil {
			break // connection closed: the outcome is unknown
		}
		if codes = append(codes, response.Code); response.Code == 0 && response.Base != batch.Offset(i) || !slices.Contains([]int16{0, 6, 7, 20}, response.Code) {
			t.Errorf("batch %d: code = %d, offset = %d", i, response.Code, response.Base)
		}
		if i == 1 {
			stopping.Go(func() { cluster.Stop(int(old)) })
		}
	}
	stopping.Wait()
	if len(codes) < 2 || codes[0] != 0 || codes[1] != 0 {
		t.Fatalf("codes = %v, want two successes first", codes)
	}
	_, others := newClient(t, kgo.SeedBrokers(cluster.Addr(int(old%3+1))))
	next := awaitMetadata(ctx, t, others, leads(old)).Topics["t"].Partitions[0].Leader
	c = connect(t, cluster.Addr(int(next)))
	for range 2 {
		for i, b := range batches {
			if response, err := c.Produce(rawclient.ProduceVersion, topic, 0, b); err != nil || response.Code != 0 || response.Base != batch.Offset(i) {
				t.Errorf("retry of batch %d = %+v, %v", i, response, err)
			}
		}
	}
	if _, end, err := c.Offsets(topic, 0); err != nil || end != 5 {
		t.Errorf("end offset = %d, %v, want 5", end, err)
	}
	// A node without a quorum still allocates unique producer IDs.
	for node := 1; node <= 3; node++ {
		if node != int(next) {
			cluster.Stop(node)
		}
	}
	if fresh, _, err := c.InitProducerID(); err != nil || fresh == id {
		t.Errorf("InitProducerID without a quorum = %d, %v, want a new ID", fresh, err)
	}
}

// A node is ready only while it is connected to a majority.
func TestReadinessFollowsQuorum(t *testing.T) {
	cluster := startCluster(t)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	becomes := func(want int) {
		t.Helper()
		for {
			got, _ := get(t, "http://"+cluster.Broker(1).HTTPAddr()+"/readyz")
			if got == want {
				return
			}
			select {
			case <-ctx.Done():
				t.Fatalf("/readyz = %d, want %d", got, want)
			case <-time.After(10 * time.Millisecond):
			}
		}
	}
	cluster.Stop(3)
	becomes(http.StatusOK)
	cluster.Stop(2)
	becomes(http.StatusServiceUnavailable)
	cluster.Restart(2)
	becomes(http.StatusOK)
}

// A founding voter that waits for the others can be stopped. A restart without founders is
// rejected, and one with a corrected list forms the cluster.
func TestWaitingFounderStopsAndAcceptsCorrectedList(t *testing.T) {
	address := freeAddr(t)
	absent := freeAddr(t)
	o := serveFlags{data: filepath.Join(t.TempDir(), "data"), listen: "127.0.0.1:0", http: "127.0.0.1:0"}
	o.peers = peerFlags(address, address, absent)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := runServe(ctx, o); err != nil {
		t.Error(err)
	}
	o.peers = nil
	if err := runServe(t.Context(), o); exitCode(err) != exitUsage || err == nil {
		t.Errorf("without founders: error = %v, want a usage error", err)
	}
	o.peers = peerFlags(address, address)
	withServe(t, o, func(c *rawclient.Client, _ string) {
		if _, _, err := c.InitProducerID(); err != nil {
			t.Errorf("with the corrected list: %v", err)
		}
	})
}

// A node without a quorum fails a pending request with REQUEST_TIMED_OUT when it stops.
func TestStopWithoutQuorumTimesOutPendingRequest(t *testing.T) {
	cluster := startCluster(t)
	cluster.Stop(2)
	cluster.Stop(3)
	waiting, other := connect(t, cluster.Addr(1)), connect(t, cluster.Addr(1))
	create := kmsg.NewPtrCreateTopicsRequest()
	create.Version, create.TimeoutMillis = 5, 60_000
	topic := kmsg.NewCreateTopicsRequestTopic()
	topic.Topic, topic.NumPartitions, topic.ReplicationFactor = "t", 1, 3
	create.Topics = append(create.Topics, topic)
	if err := waiting.Send(create); err != nil {
		t.Fatal(err)
	}
	for range 20 { // give the broker time to read the request
		if _, err := other.Metadata(); err != nil {
			t.Fatal(err)
		}
	}
	var stopping sync.WaitGroup
	stopping.Go(func() { cluster.Stop(1) })
	defer stopping.Wait()
	response, err := waiting.Receive()
	if err != nil {
		t.Fatal(err)
	}
	if code := response.(*kmsg.CreateTopicsResponse).Topics[0].ErrorCode; code != kerr.RequestTimedOut.Code {
		t.Errorf("pending request: code = %d, want REQUEST_TIMED_OUT", code)
	}
}
