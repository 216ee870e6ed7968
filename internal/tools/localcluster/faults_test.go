package localcluster

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/testutil/logtest"
	"github.com/oncemq/oncemq/internal/testutil/rawtest"
	"github.com/oncemq/oncemq/internal/testutil/replicatest"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// stallProduce returns a single node and a client whose produce request waits for an fsync.
func stallProduce(t *testing.T) (*Cluster, *rawclient.Client) {
	t.Helper()
	c := startWithTopic(t, Config{NoSync: true})
	client, topic := dial(t, c, 1)
	must(t, c.Slow(1, time.Hour))
	request := produceRequest(topic, 0, "stalled")
	request.TimeoutMillis = int32(time.Hour.Milliseconds())
	must(t, client.Send(request))
	replica, _ := c.processes[0].serving().Node().Partition(topic.ID, 0)
	replicatest.WaitFor(t, func() bool { return replica.Status().NextOffset == 1 })
	return c, client
}

func TestStopCompletesStalledRequest(t *testing.T) {
	t.Parallel()
	c, client := stallProduce(t)
	must(t, c.Stop(1))
	must(t, rawtest.ReceiveStored(client))
	must(t, c.Restart(testContext(t), 1))
	if got := values(t, c); got != "stalled" {
		t.Errorf("values = %q, want the acknowledged one", got)
	}
}

func TestKillAndCloseNeverRespondToStalledRequest(t *testing.T) {
	t.Parallel()
	for name, end := range map[string]func(*Cluster) error{
		"Kill": func(c *Cluster) error { return c.Kill(1) }, "Close": (*Cluster).Close,
	} {
		c, client := stallProduce(t)
		must(t, end(c))
		if result, err := rawtest.ReceiveProduce(client); err == nil {
			t.Errorf("after %s: response %+v, want a broken connection", name, result)
		}
		must(t, c.Close()) // the failed fsync is no failure of the node
	}
}

func TestOnlyStopAnnouncesShutdown(t *testing.T) {
	t.Parallel()
	const announcement = "peer is shutting down"
	var log logtest.Buffer
	c := startWithTopic(t, Config{Nodes: 3, NoSync: true, Logger: slog.New(slog.NewTextHandler(&log, nil))})
	must(t, c.Kill(1))
	replicatest.WaitFor(t, func() bool { return strings.Contains(log.String(), "peer is down") })
	if strings.Contains(log.String(), announcement) {
		t.Errorf("after Kill: the log has %q", announcement)
	}
	must(t, c.Restart(testContext(t), 1))
	leader, err := c.Leader(testContext(t), topicName, 0)
	must(t, err)
	must(t, c.Stop(leader))
	replicatest.WaitFor(t, func() bool { return strings.Contains(log.String(), announcement) })
}

func TestFaultsLogNoError(t *testing.T) {
	t.Parallel()
	var log logtest.Buffer
	c := startWithTopic(t, Config{NoSync: true, Logger: slog.New(slog.NewTextHandler(&log, nil))})
	ctx := testContext(t)
	must(t, errors.Join(c.Stop(1), c.Restart(ctx, 1), c.Kill(1), c.Restart(ctx, 1), c.Close()))
	if strings.Contains(log.String(), "level=ERROR") {
		t.Errorf("the log has an error:\n%s", &log)
	}
}

func TestDropSkipsResponsesThatAcknowledgeNothing(t *testing.T) {
	t.Parallel()
	c := startWithTopic(t, Config{NoSync: true})
	c.DropNextProduceResponse()
	client, topic := dial(t, c, 1)
	unacknowledged := produceRequest(topic, 0, "acks=0")
	unacknowledged.Acks = 0
	must(t, rawtest.SendOneWay(client, unacknowledged))
	must(t, client.SendAll(produceRequest(topic, 7, "rejected"), produceRequest(topic, 0, "dropped")))
	if result, err := rawtest.ReceiveProduce(client); err != nil || result.Code != kerr.UnknownTopicOrPartition.Code {
		t.Fatalf("first pipelined response = %+v, %v; want %v", result, err, kerr.UnknownTopicOrPartition)
	}
	if result, err := rawtest.ReceiveProduce(client); err == nil {
		t.Fatalf("second pipelined response = %+v, want a closed connection", result)
	}
	client, _ = dial(t, c, 1)
	must(t, client.Send(produceRequest(topic, 0, "later")))
	must(t, rawtest.ReceiveStored(client))
	if got, want := values(t, c), "acks=0 dropped later"; got != want || c.DroppedProduceResponses() != 1 {
		t.Errorf("values = %q with %d drops, want %q with 1", got, c.DroppedProduceResponses(), want)
	}
}

func TestMethodsDoNotWaitForSlowNode(t *testing.T) {
	t.Parallel()
	c, ctx := startWithTopic(t, Config{Nodes: 3, NoSync: true}), testContext(t)
	must(t, c.Stop(1))
	must(t, c.Restart(ctx, 1)) // the other nodes now lead
	must(t, c.Slow(1, time.Hour))
	must(t, c.CreateTopic(ctx, "orders", 1, nil))
	must(t, c.Restart(ctx, 1))
}

// Whatever the order of concurrent faults, each call returns and the cluster recovers.
func TestConcurrentFaultsLeaveClusterUsable(t *testing.T) {
	t.Parallel()
	c, ctx := startWithTopic(t, Config{Nodes: 3, NoSync: true}), testContext(t)
	var faults, reader sync.WaitGroup
	reading, stopReading := context.WithCancel(ctx)
	reader.Go(func() {
		for reading.Err() == nil {
			_, _ = c.Records(reading, topicName) // fails while there is no majority
			<-time.After(time.Millisecond)
		}
	})
	for node := 1; node <= 3; node++ {
		for range 2 {
			faults.Go(func() {
				if err := errors.Join(c.Restart(ctx, node), c.Kill(node), c.Restart(ctx, node)); err != nil {
					t.Error(err)
				}
			})
		}
	}
	faults.Wait()
	stopReading()
	reader.Wait()
	for node := 1; node <= 3; node++ {
		if !c.processes[node-1].alive() { // a Kill has overtaken the last Restart
			must(t, c.Restart(ctx, node))
		}
	}
	must(t, c.CreateTopic(ctx, "orders", 3, nil))
	must(t, c.Close())
}
