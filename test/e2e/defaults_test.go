//go:build integration

package e2e

import (
	"context"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// defaultsCase is a way to lose a record or to store it twice, for a user who sets no option.
type defaultsCase struct {
	name    string
	observe func(*defaultsTrial) string

	safe   string // what this build must give
	unsafe string // what FifthRelease gives, which proves that the case can fail
}

// The cases that would take days only read the setting. The tests of cluster/expiry and
// consumergroup let that time pass.
var defaultsCases = []defaultsCase{
	{"retention", (*defaultsTrial).retention, "-1", "604800000"},
	{"backdated record", (*defaultsTrial).backdatedRecord, "40.00", ""},
	{"offset retention", (*defaultsTrial).offsetRetention, "-1", "10080"},
	{"added partition", (*defaultsTrial).addedPartition, "offset 0", "offset -1"},
	{"key window", (*defaultsTrial).keyWindow, "2592000000 ms, -1 keys", "86400000 ms, 100000000 keys"},
	{"reused sequence", (*defaultsTrial).reusedSequence, "OUT_OF_ORDER_SEQUENCE_NUMBER", "acknowledged"},
	{"conflict", (*defaultsTrial).conflict, "INVALID_RECORD", "acknowledged"},
	{"acks=1 without a majority", (*defaultsTrial).acksOne, "not acknowledged", "acknowledged"},
	{"joining nodes", (*defaultsTrial).joiningNodes, "3 replicas", "1 replicas"},
	{"copies of a key", (*defaultsTrial).copiesOfAKey, "a", "a a a"},
	{"missing key", (*defaultsTrial).missingKey, "INVALID_RECORD", "acknowledged"},
	{"keys turned on later", (*defaultsTrial).laterKeys, "a", "a a"},
	{"share group of a worker", (*defaultsTrial).workersShareGroup, "backlog", "later"},
	{"aborted record", (*defaultsTrial).abortedRecord, "committed", "aborted committed"},
	{"crashing worker", (*defaultsTrial).crashingWorker, "b c", "no such worker"},
}

func TestDefaultsAreSafe(t *testing.T) {
	t.Parallel()
	for _, c := range defaultsCases {
		c.check(t, oncemq(t), c.safe)
	}
}

func (c defaultsCase) check(t *testing.T, binary, want string) {
	t.Run(c.name, func(t *testing.T) {
		t.Parallel()
		if got := c.observe(&defaultsTrial{T: t, binary: binary}); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}

// defaultsTrial runs a case with the broker and the commands of one binary, on the topic t.
type defaultsTrial struct {
	*testing.T
	binary string

	broker *brokerproc.Broker
	conn   *rawclient.Client
	topic  rawclient.Topic
}

// start starts a broker whose settings only shorten waits, and creates the topic with these flags.
func (d *defaultsTrial) start(topicFlags ...string) {
	set := append([]string{"log.retention.check.interval.ms=50"}, quickGroups...)
	d.broker = ownBroker(d.T, brokerproc.Config{Binary: d.binary, Data: d.TempDir(), Set: set})
	d.conn = dial(d.T, d.broker)

	d.run("", append([]string{"topic", "create", "t"}, topicFlags...)...)
	d.topic = rawclient.Topic{Name: "t", ID: d.metadata().TopicID}
}

func (d *defaultsTrial) metadata() kmsg.MetadataResponseTopic {
	response, err := d.conn.Metadata("t")
	noError(d.T, err)
	return response.Topics[0]
}

func (d *defaultsTrial) command(args ...string) *exec.Cmd {
	ctx, cancel := context.WithTimeout(d.Context(), 2*waitTimeout)
	d.Cleanup(cancel)
	return exec.CommandContext(ctx, d.binary, append(args, "-b", d.broker.Addr())...)
}

// run runs a command that must succeed, and returns the words that it prints.
func (d *defaultsTrial) run(stdin string, args ...string) string {
	d.Helper()
	return strings.Join(strings.Fields(mustRunBinary(d.T, d.binary, stdin, append(args, "-b", d.broker.Addr())...)), " ")
}

// send returns "acknowledged" or the name of the error.
func (d *defaultsTrial) send(records []byte) string {
	if code := produce(d.T, d.conn, d.topic, records).Code; code != 0 {
		return kerr.TypedErrorForCode(code).Message
	}
	return "acknowledged"
}

func (d *defaultsTrial) config(kind kmsg.ConfigResourceType, resource, name string) string {
	env := settingEnv{t: d.T, c: d.conn}
	return env.describedOf(kind, resource, name)
}

func (d *defaultsTrial) retention() string {
	d.start()
	return d.config(kmsg.ConfigResourceTypeTopic, "t", "retention.ms")
}

func (d *defaultsTrial) backdatedRecord() string {
	d.start("--idempotency-keys", "--config", "retention.ms=7d")
	d.run(paymentFrom(8), "produce", "t", "--json")
	awaitRetentionChecks(d.T, d.broker)
	return d.run("", "consume", "t", "-e")
}

func (d *defaultsTrial) offsetRetention() string {
	d.start()
	return d.config(kmsg.ConfigResourceTypeBroker, "1", "offsets.retention.minutes")
}

// addedPartition returns where a client is told to start. With -1, it applies auto.offset.reset.
func (d *defaultsTrial) addedPartition() string {
	d.start()
	d.run("a\n", "produce", "t")
	d.run("", "consume", "t", "--group", "billing", "-e")
	d.run("", "topic", "alter", "t", "--partitions", "2")
	d.run("b\n", "produce", "t", "-p", "1")

	request := kmsg.NewPtrOffsetFetchRequest()
	request.Version, request.Group = 7, "billing"
	request.Topics = []kmsg.OffsetFetchRequestTopic{{Topic: "t", Partitions: []int32{1}}}
	response, err := rawclient.Roundtrip[*kmsg.OffsetFetchResponse](d.conn, request)
	noError(d.T, err)
	return fmt.Sprint("offset ", response.Topics[0].Partitions[0].Offset)
}

func (d *defaultsTrial) keyWindow() string {
	d.start("--idempotency-keys")
	window := d.config(kmsg.ConfigResourceTypeTopic, "t", "dedup.window.ms")
	return window + " ms, " + d.config(kmsg.ConfigResourceTypeTopic, "t", "dedup.keys.max") + " keys"
}

func (d *defaultsTrial) reusedSequence() string {
	d.start()
	id := newProducerID(d.T, d.conn)
	mustStore(d.T, d.conn, d.topic, keyedFrom(id, 0, "-a"), 0)
	return d.send(keyedFrom(id, 0, "-b"))
}

func (d *defaultsTrial) conflict() string {
	d.start("--idempotency-keys")
	mustStore(d.T, d.conn, d.topic, keyed("a=40.00"), 0)
	return d.send(keyed("a=41.00"))
}

func (d *defaultsTrial) acksOne() string {
	c := startClusterWith(d.T, brokerproc.ClusterConfig{Binary: d.binary, Nodes: 3, Set: []string{noLeaderRebalance}})
	topic := replicatedTopic(d.T, c, nil)
	leader := leaderOf(d.T, c, topic)
	conn := dialNode(d.T, c, leader)

	for node := range c.Nodes() {
		if node != leader {
			noError(d.T, c.Node(node).Pause())
			defer func() { noError(d.T, c.Node(node).Resume()) }()
		}
	}

	request := rawclient.ProduceRequest(rawclient.ProduceVersion, topic, 0, keyed("-a"))
	request.Acks, request.TimeoutMillis = 1, 1000
	response, err := rawclient.Roundtrip[*kmsg.ProduceResponse](conn, request)
	noError(d.T, err)
	if response.Topics[0].Partitions[0].ErrorCode != 0 {
		return "not acknowledged"
	}
	return "acknowledged"
}

func (d *defaultsTrial) joiningNodes() string {
	d.start()
	terminate(d.T, d.broker)

	first := d.broker.Config()
	first.Peer = freeAddr(d.T)
	d.conn = dial(d.T, ownBroker(d.T, first))
	for range 2 {
		ownBroker(d.T, brokerproc.Config{Binary: d.binary, Data: d.TempDir(), Peer: freeAddr(d.T), Join: []string{first.Peer}})
	}

	// A topic that does not grow gives no sign of that, so it takes the whole timeout.
	replicas := func() int { return len(d.metadata().Partitions[0].ISR) }
	for deadline := time.Now().Add(waitTimeout); replicas() < 3 && time.Now().Before(deadline); {
		<-time.After(50 * time.Millisecond)
	}
	return fmt.Sprint(replicas(), " replicas")
}

// copiesOfAKey sends a payment again to another partition, and with another spelling of the header.
func (d *defaultsTrial) copiesOfAKey() string {
	d.start("--partitions", "2", "--config", "dedup.by=header")
	client := newFranz(d.T, d.broker, kgo.RecordPartitioner(kgo.ManualPartitioner()))

	for i, header := range []string{"idempotency-key", "idempotency-key", "Idempotency-Key"} {
		r := &kgo.Record{Topic: "t", Partition: int32(i % 2), Value: []byte("a")}
		r.Headers = []kgo.RecordHeader{{Key: header, Value: []byte("invoice-1")}}
		noError(d.T, client.ProduceSync(d.Context(), r).FirstErr())
	}
	return d.run("", "consume", "t", "-e")
}

func (d *defaultsTrial) missingKey() string {
	d.start("--idempotency-keys")
	return d.send(keyed("-a"))
}

func (d *defaultsTrial) laterKeys() string {
	d.start()
	mustStore(d.T, d.conn, d.topic, keyed("a"), 0)
	d.run("", "topic", "alter", "t", "--idempotency-keys")

	if result := d.send(keyed("a")); result != "acknowledged" {
		return result
	}
	return d.run("", "consume", "t", "-e")
}

// workersShareGroup returns the first record that a worker gets while a producer keeps writing.
func (d *defaultsTrial) workersShareGroup() string {
	d.start()
	mustStore(d.T, d.conn, d.topic, keyed("-backlog"), 0)
	worker := newFranz(d.T, d.broker, kgo.ShareGroup("workers"), kgo.ConsumeTopics("t"))

	var records []*kgo.Record
	eventually(d.T, func() (bool, string) {
		ctx, cancel := context.WithTimeout(d.Context(), 200*time.Millisecond)
		defer cancel()
		records = worker.PollFetches(ctx).Records()
		return len(records) > 0, "the worker has no record, and a further one was " + d.send(keyed("-later"))
	})
	return string(records[0].Value)
}

func (d *defaultsTrial) abortedRecord() string {
	d.start()
	noError(d.T, brokerproc.EnableTransactions(d.Context(), d.broker.Addr()))
	client := newFranz(d.T, d.broker, kgo.TransactionalID("billing"), kgo.DefaultProduceTopic("t"))

	for _, value := range []string{"aborted", "committed"} {
		noError(d.T, client.BeginTransaction())
		noError(d.T, client.ProduceSync(d.Context(), kgo.StringRecord(value)).FirstErr())
		noError(d.T, client.EndTransaction(d.Context(), value == "committed"))
	}

	// A commit may be acknowledged before its marker is written.
	eventually(d.T, func() (bool, string) {
		offsets, err := kadm.NewClient(client).ListCommittedOffsets(d.Context(), "t")
		return err == nil && offsets["t"][0].Offset == 4, fmt.Sprintf("last stable offsets: %v, %v", offsets, err)
	})
	return d.run("", "consume", "t", "-e")
}

// crashingWorker kills a worker during its second record, and returns what the next worker gets.
func (d *defaultsTrial) crashingWorker() string {
	d.start()
	d.run("a\nb\nc\n", "produce", "t")
	worker := []string{"consume", "t", "--share-group", "workers"}

	crashing := d.command(slices.Concat(worker, []string{"--exec", `[ "$(cat)" = a ] || kill -9 $PPID`})...)
	if output, _ := crashing.CombinedOutput(); strings.Contains(string(output), "unknown flag") {
		return "no such worker"
	}

	left := strings.Fields(d.run("", append(worker, "-c", "2")...))
	slices.Sort(left)
	return strings.Join(left, " ")
}
