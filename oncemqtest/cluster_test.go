package oncemqtest_test

import (
	"errors"
	"fmt"
	"net"
	"reflect"
	"runtime"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/oncemqtest"
)

func TestTwentyClustersRunAtOnce(t *testing.T) {
	t.Parallel()
	clusters := make([]*oncemqtest.Cluster, 20)
	var started sync.WaitGroup
	for i := range clusters {
		started.Go(func() { clusters[i] = oncemqtest.Start(t) })
	}
	if started.Wait(); t.Failed() {
		return
	}
	for i, c := range clusters {
		produce(t, newClient(t, c), fmt.Sprint(i))
	}
	for i, c := range clusters {
		wantValues(t, c, fmt.Sprint(i))
	}
}

func TestConsumerGroupResumesAtCommittedOffsetAfterRestart(t *testing.T) {
	t.Parallel()
	c := oncemqtest.Start(t, oncemqtest.Nodes(3))
	producer := newClient(t, c)
	for _, value := range []string{"first", "second"} {
		produce(t, producer, value)
		consumer := newClient(t, c, kgo.ConsumerGroup("billing"), kgo.ConsumeTopics(topic), kgo.DisableAutoCommit())
		fetches := consumer.PollFetches(testContext(t))
		records := fetches.Records()
		if len(records) != 1 || string(records[0].Value) != value {
			t.Fatalf("polled %d records and error %v, want only %q", len(records), fetches.Err(), value)
		}
		if err := consumer.CommitRecords(testContext(t), records...); err != nil {
			t.Fatal(err)
		}
		consumer.Close()
		c.Restart(c.Leader("__consumer_offsets", 0))
	}
}

func TestIdempotencyKeysHoldInAllPartitions(t *testing.T) {
	t.Parallel()
	c := oncemqtest.Start(t)
	c.CreateTopicWithConfigs(topic, 2, oncemqtest.IdempotencyKeys())
	client := newClient(t, c, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	for i, header := range []string{"idempotency-key", "Idempotency-Key"} {
		r := &kgo.Record{Partition: int32(i), Value: []byte("40.00"), Headers: []kgo.RecordHeader{{Key: header, Value: []byte("17")}}}
		if err := client.ProduceSync(testContext(t), r).FirstErr(); err != nil {
			t.Fatal(err)
		}
	}
	wantValues(t, c, "40.00")
}

func TestRecordsReturnsEveryFieldOfAllPartitions(t *testing.T) {
	t.Parallel()
	c := oncemqtest.Start(t, oncemqtest.Setting("num.partitions", "2"))
	client := newClient(t, c, kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerBatchCompression(kgo.ZstdCompression()))
	at, large := time.UnixMilli(1_700_000_000_000), []byte(strings.Repeat("compressible ", 70_000))
	want := []oncemqtest.Record{
		{Partition: 0, Offset: 0, Timestamp: at, Key: []byte("tombstone")},
		{Partition: 0, Offset: 1, Timestamp: at, Value: []byte{}, Headers: []oncemqtest.Header{{Key: "id", Value: []byte("7")}, {Key: "id"}}},
		{Partition: 1, Offset: 0, Timestamp: at, Value: large},
	}
	for _, w := range want {
		r := &kgo.Record{Partition: w.Partition, Timestamp: w.Timestamp, Key: w.Key, Value: w.Value}
		for _, h := range w.Headers {
			r.Headers = append(r.Headers, kgo.RecordHeader(h))
		}
		if err := client.ProduceSync(testContext(t), r).FirstErr(); err != nil {
			t.Fatal(err)
		}
	}
	if got := c.Records(topic); !reflect.DeepEqual(got, want) {
		t.Errorf("Records() = %.20v, want %.20v", got, want)
	}
}

// fakeTest records what a cluster reports to its test.
type fakeTest struct {
	testing.TB
	errors, log strings.Builder
	cleanup     func()
}

func (f *fakeTest) Helper()                           {}
func (f *fakeTest) Failed() bool                      { return f.errors.Len() > 0 }
func (f *fakeTest) Cleanup(cleanup func())            { f.cleanup = cleanup }
func (f *fakeTest) Logf(format string, args ...any)   { fmt.Fprintf(&f.log, format, args...) }
func (f *fakeTest) Errorf(format string, args ...any) { fmt.Fprintf(&f.errors, format, args...) }

func (f *fakeTest) Fatalf(format string, args ...any) {
	f.Errorf(format, args...)
	runtime.Goexit()
}

// runFakeTest runs body and its cleanup as package testing would.
func runFakeTest(body func(testing.TB)) *fakeTest {
	f := &fakeTest{cleanup: func() {}}
	var running sync.WaitGroup
	running.Go(func() { body(f) })
	running.Wait()
	f.cleanup()
	return f
}

func TestInvalidOptionEndsTest(t *testing.T) {
	t.Parallel()
	for want, option := range map[string]oncemqtest.Option{
		"invalid number of nodes 0: must be from 1 to 7": oncemqtest.Nodes(0),
		"invalid number of nodes 8":                      oncemqtest.Nodes(8),
		"did you mean num.partitions":                    oncemqtest.Setting("num.partition", "2"),
		`invalid value "0" for num.partitions`:           oncemqtest.Setting("num.partitions", "0"),
	} {
		f := runFakeTest(func(fake testing.TB) {
			oncemqtest.Start(fake, option)
			t.Errorf("%s: Start returned", want)
		})
		if got := f.errors.String(); !strings.Contains(got, want) {
			t.Errorf("Start reported %q, want %q", got, want)
		}
		if _, err := oncemqtest.New(option); err == nil || err.Error() != f.errors.String() {
			t.Errorf("New() = %v, want %s", err, &f.errors)
		}
	}
}

func TestMisuseFailsTestAndShowsBrokerLog(t *testing.T) {
	t.Parallel()
	for want, misuse := range map[string]func(*oncemqtest.Cluster){
		"Stop(0): invalid node ID 0: must be from 1 to 1":   func(c *oncemqtest.Cluster) { c.Stop(0) },
		"Kill(2): invalid node ID 2":                        func(c *oncemqtest.Cluster) { c.Kill(2) },
		"Restart(-1): invalid node ID -1":                   func(c *oncemqtest.Cluster) { c.Restart(-1) },
		"Slow(1, -1s): invalid delay":                       func(c *oncemqtest.Cluster) { c.Slow(1, -time.Second) },
		"Slow(1, 1s): node 1 is not running":                func(c *oncemqtest.Cluster) { c.Kill(1); c.Slow(1, time.Second) },
		`Records("typo"): topic "typo" does not exist`:      func(c *oncemqtest.Cluster) { c.Records("typo") },
		`Records("payments"): a majority of the nodes must`: func(c *oncemqtest.Cluster) { c.Stop(1); c.Records(topic) },
		`Leader("payments", 1): invalid partition 1`:        func(c *oncemqtest.Cluster) { c.Leader(topic, 1) },
		`CreateTopic("payments", 1): topic already exists`:  func(c *oncemqtest.Cluster) { c.CreateTopic(topic, 1) },
		`CreateTopic("t", 0): invalid number of partitions`: func(c *oncemqtest.Cluster) { c.CreateTopic("t", 0) },
		"DropNextProduceResponse(): cluster is closed":      func(c *oncemqtest.Cluster) { _ = c.Close(); c.DropNextProduceResponse() },
		`CreateTopicWithConfigs("t", 1): dedup.by=typo`: func(c *oncemqtest.Cluster) {
			c.CreateTopicWithConfigs("t", 1, map[string]string{"dedup.by": "typo"})
		},
	} {
		f := runFakeTest(func(fake testing.TB) {
			c := oncemqtest.Start(fake)
			c.CreateTopic(topic, 1)
			misuse(c)
		})
		if got := f.errors.String(); !strings.HasPrefix(got, "oncemqtest: "+want) {
			t.Errorf("reported %q, want %q", got, want)
		}
		if got := f.log.String(); !strings.Contains(got, `msg="topic created"`) {
			t.Errorf("%s: log = %q, want that of the broker", want, got)
		}
	}
}

func TestUseAfterTestPanicsAndLogsNothing(t *testing.T) {
	t.Parallel()
	var c *oncemqtest.Cluster
	f := runFakeTest(func(fake testing.TB) { c = oncemqtest.Start(fake) })
	defer func() {
		if got, want := fmt.Sprint(recover()), "oncemqtest: Restart(1): cluster is closed"; got != want {
			t.Errorf("panic = %q, want %q", got, want)
		}
		if got := f.errors.String() + f.log.String(); got != "" {
			t.Errorf("a test that passed has the output %q", got)
		}
	}()
	c.Restart(1)
}

func TestDroppedResponsesDuplicateOnlyWithoutIdempotence(t *testing.T) {
	t.Parallel()
	for _, nodes := range []int{1, 3} {
		t.Run(fmt.Sprint(nodes, " nodes"), func(t *testing.T) {
			t.Parallel()
			c := oncemqtest.Start(t, oncemqtest.Nodes(nodes))
			c.DropNextProduceResponse()
			c.DropNextProduceResponse()
			produce(t, newClient(t, c, kgo.DisableIdempotentWrite()), "plain")
			c.DropNextProduceResponse()
			c.DropNextProduceResponse()
			produce(t, newClient(t, c), "idempotent")
			wantValues(t, c, "plain", "plain", "plain", "idempotent")
			if got := c.DroppedProduceResponses(); got != 4 {
				t.Errorf("DroppedProduceResponses() = %d, want 4", got)
			}
		})
	}
}

func TestClientFailsOverWhenLeaderGoesDown(t *testing.T) {
	t.Parallel()
	for name, fault := range map[string]func(*oncemqtest.Cluster, int){
		"Stop": (*oncemqtest.Cluster).Stop, "Kill": (*oncemqtest.Cluster).Kill,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := oncemqtest.Start(t, oncemqtest.Nodes(3))
			client := newClient(t, c)
			produce(t, client, "before")
			leader := c.Leader(topic, 0)
			fault(c, leader)
			fault(c, leader)
			if _, err := net.Dial("tcp", c.Addrs()[leader-1]); !errors.Is(err, syscall.ECONNREFUSED) {
				t.Errorf("dial of the node that is down = %v, want %v", err, syscall.ECONNREFUSED)
			}
			produce(t, client, "during")
			next := c.Leader(topic, 0)
			if next == leader {
				t.Fatalf("Leader() = %d, which is down", next)
			}
			c.Restart(leader)
			fault(c, next) // the next write needs the restarted node
			produce(t, client, "after")
			wantValues(t, c, "before", "during", "after")
		})
	}
}

func TestAllNodesRestartOneAfterAnother(t *testing.T) {
	t.Parallel()
	for _, nodes := range []int{1, 3} {
		t.Run(fmt.Sprint(nodes, " nodes"), func(t *testing.T) {
			t.Parallel()
			c := oncemqtest.Start(t, oncemqtest.Nodes(nodes))
			client := newClient(t, c)
			produce(t, client, "first")
			for i := range nodes {
				c.Kill(i + 1)
			}
			for i := range nodes {
				c.Restart(i + 1)
			}
			produce(t, client, "second")
			c.Restart(1) // while it runs
			produce(t, client, "third")
			wantValues(t, c, "first", "second", "third")
		})
	}
}

func TestSlowFollowerDelaysAcknowledgmentUntilReleased(t *testing.T) {
	t.Parallel()
	c := oncemqtest.Start(t, oncemqtest.Nodes(3), oncemqtest.Setting("min.insync.replicas", "3"))
	client := newClient(t, c)
	produce(t, client, "fast")
	follower := c.Leader(topic, 0)%3 + 1
	c.Slow(follower, time.Hour)
	done := make(chan error, 1)
	client.Produce(testContext(t), kgo.StringRecord("slow"), func(_ *kgo.Record, err error) { done <- err })
	select {
	case err := <-done:
		t.Fatalf("produce returned %v without the slow follower", err)
	case <-time.After(200 * time.Millisecond):
	}
	c.Slow(follower, 0)
	if err := <-done; err != nil {
		t.Fatal(err)
	}
	wantValues(t, c, "fast", "slow")
}

func TestLeaderFailsAtOnceWithoutItsOnlyReplica(t *testing.T) {
	t.Parallel()
	f := runFakeTest(func(fake testing.TB) {
		c := oncemqtest.Start(fake, oncemqtest.Nodes(3), oncemqtest.Setting("default.replication.factor", "1"))
		c.CreateTopic(topic, 1)
		c.Stop(c.Leader(topic, 0))
		c.Leader(topic, 0)
	})
	if got, want := f.errors.String(), "a majority of the replicas of partition 0 must be running"; !strings.Contains(got, want) {
		t.Errorf("reported %q, want %q", got, want)
	}
}

func TestRecordsShowOnlyCommittedTransactions(t *testing.T) {
	t.Parallel()
	c := oncemqtest.Start(t, oncemqtest.Nodes(3), oncemqtest.Setting("transactions.enable", "true"))
	client := newClient(t, c, kgo.TransactionalID("billing"))
	for _, value := range []string{"aborted", "first", "aborted", "aborted", "second", "open"} {
		if err := client.BeginTransaction(); err != nil {
			t.Fatal(err)
		}
		if produce(t, client, value); value == "open" {
			break
		}
		if err := client.EndTransaction(testContext(t), value != "aborted"); err != nil {
			t.Fatal(err)
		}
	}
	wantValues(t, c, "first", "second")
}
