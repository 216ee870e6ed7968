//go:build integration

package e2e

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/testutil/brokershim"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

const codeDuplicate = 46

// rollingRestart restarts each node in turn, from a snapshot that is newer than p's batches. p must
// write to the cluster's first partition.
func rollingRestart(p *producer, c *brokerproc.Cluster) {
	filler := [][]byte{make([]byte, 65536)}
	for range 2 {
		mustStore(p.t, p.c, p.topic, rawclient.Plain(filler...).Bytes(), p.next())
		p.records = append(p.records, filler...)
	}
	for node := range c.Nodes() {
		// A follower may lag behind the acknowledgments, and snapshots are written in the background.
		eventually(p.t, func() (bool, string) {
			snapshots, err := filepath.Glob(filepath.Join(c.Config(node).Data, "groups", "0000000000000001", "*.base"))
			return len(snapshots) > 1, fmt.Sprintf("node %d has the snapshots %v, %v", node+1, snapshots, err)
		})
		terminate(p.t, c.Node(node))
		noError(p.t, c.Start(node))
		awaitNodes(p.t, c)
		awaitFullISR(p.t, c, p.topic)
		p.connectToLeader(c)
	}
}

// A retry that a leader change has pushed out of the window gets its offset while a replica knows
// it, and 46 after a rolling restart. A batch in the window keeps its log append time throughout.
func TestOldRetriesSurviveRollingRestart(t *testing.T) {
	t.Parallel()
	c := startClusterWith(t, brokerproc.ClusterConfig{Nodes: 3, Set: []string{
		noLeaderRebalance, "log.segment.bytes=65536", "log.message.timestamp.type=LogAppendTime",
	}})
	p := newProducerOnCluster(t, c)
	var times []int64
	for sequence := range batch.Sequence(15) {
		if sequence == 5 {
			killLeader(p, c)
			awaitFullISR(t, c, p.topic)
			p.connectToLeader(c)
		}
		times = append(times, p.send(0, sequence, 1).AppendTime)
		p.markStored(0, sequence, 1)
	}
	recognized := func(sequence batch.Sequence) {
		t.Helper()
		if a := p.send(0, sequence, 1); a.Code != 0 || a.Base != batch.Offset(sequence) || a.AppendTime != times[sequence] || a.AppendTime <= 0 {
			t.Errorf("retry of batch %d = %+v, want its offset and append time %d", sequence, a, times[sequence])
		}
	}
	recognized(0)
	rollingRestart(p, c)
	for sequence := range batch.Sequence(5) {
		p.rejected(0, sequence, 1, codeDuplicate)
		recognized(10 + sequence)
	}
	p.rejected(0, 9, 1, codeOutOfOrder)
	p.mustHold(t, p.c, 0)
}

// Clients take 46 as a success and go on in the same epoch, so nothing is stored twice.
func TestClientsTakeDuplicateSequenceAsSuccess(t *testing.T) {
	t.Parallel()
	b := sharedBroker(t)
	address := shimmed(t, brokershim.OnBatch(func(sent rawclient.Batch, store storeFunc) brokershim.Result {
		result := store(sent)
		if result.ErrorCode == 0 && sent.Sequence == 1 {
			return brokershim.Respond(codeDuplicate, -1)
		}
		return result
	}))
	for name, send := range map[string]func(topic string){
		"franz-go": func(topic string) {
			client := kafkatest.NewFranz(t, kgo.SeedBrokers(address), kgo.ProducerBatchCompression(kgo.NoCompression()))
			defer client.Close()
			for i, want := range []int64{0, -1, 2} {
				r, err := client.ProduceSync(t.Context(), &kgo.Record{Topic: topic, Value: fmt.Append(nil, i)}).First()
				if err != nil || r.Offset != want || r.ProducerEpoch != 0 {
					t.Errorf("franz-go: record %d = %+v, %v; want offset %d in epoch 0", i, r, err, want)
				}
			}
		},
		"librdkafka": func(topic string) {
			runKcatAllowingErrors(t, []byte("0\n1\n2\n"), "-P", "-b", address, "-t", topic, "-X", "enable.idempotence=true", "-X", "batch.num.messages=1")
		},
		"oncemq produce": func(topic string) {
			r := startCommand(t, nil, "produce", topic, "-b", address, "-v")
			for i, want := range []string{"0", "?", "2"} {
				r.write(fmt.Sprintln(i))
				r.mustPrint(topic + "/0 @ " + want)
			}
			noError(t, r.stdin.Close())
			r.mustExit(0)
		},
	} {
		conn := dial(t, b)
		topic := newTopic(t, conn, 1)
		t.Log(name)
		send(topic.Name)
		mustHold(t, conn, topic, [][]byte{{'0'}, {'1'}, {'2'}})
	}
}

// Consumers, ListOffsets and retention see the leader's time, whatever the producer's.
func TestLogAppendTimeReplacesTimestamps(t *testing.T) {
	t.Parallel()
	b := ownBroker(t, brokerproc.Config{Data: t.TempDir(), Set: []string{"log.retention.check.interval.ms=20"}})
	c := dial(t, b)
	topic, err := c.CreateReplicatedTopic(freshName(), 1, 1, map[string]string{
		"message.timestamp.type": "LogAppendTime", "message.timestamp.before.max.ms": "0", "retention.ms": "3600000",
	})
	noError(t, err)
	var want strings.Builder
	var times []int64
	for _, sent := range []int64{1000, time.Now().AddDate(1, 0, 0).UnixMilli()} {
		eventually(t, func() (bool, string) {
			return len(times) == 0 || time.Now().UnixMilli() > times[0], "the clock advances"
		})
		began, records := time.Now().UnixMilli(), rawclient.Plain([]byte("a"), []byte("b"))
		records.Timestamp = sent
		a := produce(t, c, topic, records.Bytes())
		if a.Code != 0 || a.AppendTime < began || a.AppendTime > time.Now().UnixMilli() {
			t.Fatalf("response = %+v, want an append time from %d on", a, began)
		}
		times = append(times, a.AppendTime)
		fmt.Fprintf(&want, "%d\n%[1]d\n", a.AppendTime)
	}
	if got := runKcat(t, nil, "-C", "-e", "-q", "-b", b.Addr(), "-t", topic.Name, "-X", "check.crcs=true", "-f", "%T\n"); string(got) != want.String() {
		t.Errorf("kcat read the timestamps\n%swant\n%s", got, want.String())
	}
	first, second := fmt.Sprint("0@", times[0]), fmt.Sprint("2@", times[1])
	for timestamp, want := range map[int64]string{2000: first, times[0]: first, times[0] + 1: second, -3: second, times[1] + 1: "-1@-1"} {
		if got := offsetAt(t, c, topic, timestamp); got != want {
			t.Errorf("offset at time %d = %s, want %s", timestamp, got, want)
		}
	}
	if code, text := alter(t, c, kmsg.ConfigResourceTypeTopic, topic.Name, "retention.ms", "1"); code != 0 {
		t.Fatal(text)
	}
	eventually(t, func() (bool, string) {
		start, _, err := c.Offsets(topic, 0)
		return err == nil && start == 4, "records from next year expire"
	})
}
