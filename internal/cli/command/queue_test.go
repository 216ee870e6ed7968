//go:build integration

package command

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/testutil/brokershim"
	"github.com/oncemq/oncemq/internal/testutil/brokertest"
)

const createQueue = "group create w --share --topic t"

// store writes records with gzip to partition 0 of their topic, which is t by default.
func (q queueTest) store(records ...*kgo.Record) {
	q.Helper()
	client, _ := newClient(q.T, kgo.SeedBrokers(q.cluster.Addr(1)), kgo.Dialer(q.dial), kgo.DefaultProduceTopic("t"),
		kgo.ProducerBatchCompression(kgo.GzipCompression()), kgo.ProducerBatchMaxBytes(32<<20))
	defer client.Close()
	if err := client.ProduceSync(q.Context(), records...).FirstErr(); err != nil {
		q.Fatal(err)
	}
}

func payment(id string) *kgo.Record {
	return &kgo.Record{Key: []byte("card"), Value: []byte("10"), Headers: []kgo.RecordHeader{{Key: "idempotency-key", Value: []byte(id)}}}
}

// bubbleDecompressor replaces franz-go's, whose finalizer closes a channel from outside the bubble.
type bubbleDecompressor struct{}

func (bubbleDecompressor) Decompress(src []byte, codec kgo.CompressionCodecType) ([]byte, error) {
	return record.NewDecompressor(record.WindowMax).Decompress(batch.Header{Attributes: int16(codec)}, src)
}

// work has a member of a group acknowledge exactly n records of a topic, and waits for their dead
// letters.
func (q queueTest) work(group, topic string, n int, ack kgo.AckStatus) (records []*kgo.Record) {
	q.Helper()
	member, _ := newClient(q.T, kgo.SeedBrokers(q.cluster.Addr(1)), kgo.Dialer(q.dial), kgo.ShareGroup(group), kgo.ConsumeTopics(topic),
		kgo.WithDecompressor(bubbleDecompressor{}))
	defer member.Close()

	for {
		ctx, cancel := context.WithTimeout(q.Context(), 3*time.Second)
		got := member.PollFetches(ctx).Records()
		cancel()
		if len(got) == 0 {
			break
		}

		records = append(records, got...)
		member.MarkAcks(ack, got...)
		if err := member.FlushAcks(q.Context()); err != nil {
			q.Fatal(err)
		}
	}
	if len(records) != n {
		q.Fatalf("group %s got %d records of %s, want %d", group, len(records), topic, n)
	}
	return records
}

// describeRecord formats a record without the value of oncemq.retry.id, which is random.
func describeRecord(r *kgo.Record) string {
	field := func(b []byte) string {
		if b == nil {
			return "null"
		}
		return fmt.Sprintf("%q", b)
	}

	words := []string{field(r.Key), field(r.Value)}
	for _, h := range r.Headers {
		if h.Key == "oncemq.retry.id" {
			h.Value = []byte("ID")
		}
		words = append(words, h.Key+"="+field(h.Value))
	}
	return strings.Join(words, " ")
}

// Only a topic that is created with the replication factor -1 grows when nodes join.
func TestTopicsThatFollowAnotherGrowIfThatOneDoes(t *testing.T) {
	inQueueTest(t, 1, func(q queueTest) {
		q.want("topic create fixed --replication-factor 1", 0)
		for _, source := range []string{"t", "fixed"} {
			q.want(fmt.Sprintf("topic create like.%s --like %[1]s", source), 0)
			q.want(fmt.Sprintf("group create %s --share --topic %[1]s", source), 0)

			for _, name := range []string{source, "like." + source, "dlq." + source, "retry." + source} {
				topic, _ := q.cluster.Broker(1).Node().Topics().ByName(name)
				if grows, want := topic.Partitions[0].Provisional(), source == "t"; grows != want {
					q.Errorf("topic %s grows with the cluster: %v, want %v", name, grows, want)
				}
			}
		}
	})
}

func TestGroupCreateMakesAQueueAndCanBeRepeated(t *testing.T) {
	inQueueTest(t, 3, func(q queueTest) {
		q.want("topic alter t --config min.insync.replicas=3", 0)
		q.want("topic create u --replication-factor 1", 0)
		q.produce(0, 5)
		q.want(createQueue+" --config share.retry.backoff.ms=20ms", 0, "!warning",
			"created topic dlq.w\ncreated topic retry.w\n", "start offsets in 4 partitions", "is ready; its workers must subscribe to t, retry.w")
		q.want("group config w", 0, `reset +earliest +default`, `level +read_committed +default`, `count.limit +10 +group`, `backoff.ms +20 +group`,
			`backoff.max.ms +300000 +default`, `topic.name +dlq.w +group`, `copy.record.enable +true +group`)
		for _, topic := range []string{"dlq.w", "retry.w"} {
			q.want("topic describe --json "+topic, 0, `"replication_factor":3`, `"min.insync.replicas":"3"`, `"retention.ms":"-1"`, `"dedup.by":"header"`,
				`"dedup.conflict":"drop"`, `"dedup.missing":"store"`, `"dedup_scope":"partition"`)
		}
		q.want("group describe w --json", 0, `"lag":5`)

		// Neither the workers' progress nor an operator's values are undone.
		q.work("w", "t", 5, kgo.AckAccept)
		q.want("group alter w --config share.delivery.count.limit=4 --delete-config share.retry.backoff.ms", 0)
		q.want("topic alter dlq.w --config retention.ms=86400000", 0)
		q.want(createQueue+" --config share.retry.backoff.ms=20", 0, "set share.retry.backoff.ms=20\n",
			"keeps share.delivery.count.limit=4;", "warning: topic dlq.w deletes its records")
		q.want(createQueue, 0, "nothing was changed", "!needs READ")
		q.work("w", "t", 0, kgo.AckAccept)

		// A topic is added while a worker runs.
		member := q.member(1)
		defer member.Close()
		q.pause(time.Second)
		q.want(createQueue+" --topic u --json", 0, "the workers do not subscribe to retry.w", "needs READ on u, or",
			`"subscribe":\["t","u","retry.w"\]`, `"created":false,"created_topics":\[\],"set":{"share.retry.topics":"t,u"}`, `"new_positions":1`)
		q.want("group describe w --json", 0, `"topic":"t","partition":0,"committed_offset":5`, `"topic":"u","partition":0,"committed_offset":0`)
	})
}

func TestGroupCreateChangesNothingIfItCannotSucceed(t *testing.T) {
	inQueueTest(t, 1, func(q queueTest) {
		q.want("group reset readers --topic t --to beginning --execute", 0)
		q.want("group create w --topic t", exitUsage, "--share is required")
		q.want("group create w --share", exitUsage, "--topic is required")
		for line, message := range map[string]string{
			createQueue + " --topic missing":                                  "topic missing does not exist",
			createQueue + " --config share.delivery.count.limit=11":           "share.delivery.count.limit",
			createQueue + " --config share.retry.bakoff.ms=1":                 "share.retry.backoff.ms",
			createQueue + " --config errors.deadletterqueue.topic.name=t":     "cannot read its own dead-letter topic",
			createQueue + " --config errors.deadletterqueue.topic.name=other": `does not begin with "dlq."`,
			"group create readers --share --topic t":                          "it is a consumer group",
			"group create a/b --share --topic t":                              "becomes part of topic names",
			"group create --share --topic t " + strings.Repeat("a", 244):      "1 to 243",
		} {
			q.want(line, exitFailure, message)
		}
		q.want("topic list", 0, "!dlq", "!retry")

		// Each error has the command that repairs the topic.
		q.want("topic create retry.w --config retention.ms=604800000", 0)
		q.want("topic create dlq.w --config cleanup.policy=compact", 0)
		for _, topic := range []string{"retry.w", "dlq.w"} {
			failed := q.start(cmdutil.Env{}, createQueue)
			failed.want(exitFailure, "topic "+topic+" .*deletes its records")
			q.want("group config w", 0, "! group\n")
			q.want(strings.TrimPrefix(strings.Split(failed.out.String(), "`")[1], "oncemq "), 0)
		}
		q.want(createQueue, 0, "!warning", "!created topic", "set errors.deadletterqueue.copy")
		q.want("topic describe retry.w --json", 0, `"max.message.bytes":"67108864"`, `"message.timestamp.type":"LogAppendTime"`)
	})
}

func TestGroupCreateCompletesAGroupThatHasARetryTopic(t *testing.T) {
	inQueueTest(t, 1, func(q queueTest) {
		q.want("topic create retry.w --config dedup.by=header --config dedup.header=oncemq.retry.id --config retention.ms=-1", 0)
		q.want("group alter w --config share.auto.offset.reset=earliest", 0)
		q.want(createQueue, 0, "!keeps", "is ready")
		q.want("group config w", 0, `level +read_committed +default`, `count.limit +10 +group`, `topic.name +dlq.w +group`)
	})
}

func TestGroupCreateCompletesTheGroupOfAnEarlyWorker(t *testing.T) {
	inQueueTest(t, 1, func(q queueTest) {
		q.produce(0, 3)
		q.want("consume t --share-group w -e", 0, "^0\n1\n2\n$")
		q.want(createQueue, 0, "!warning", "!share.auto.offset.reset")
	})
}

func TestGroupCreateSetsNoLimitWithoutADeadLetterTopic(t *testing.T) {
	inQueueTest(t, 1, func(q queueTest) {
		q.want(createQueue+" --config errors.deadletterqueue.topic.name=", 0, "no dead-letter topic")
		q.want("group config w", 0, `count.limit +-1 +default`)
	})
}

func TestGroupCreateMakesNoOwnerThatCannotRead(t *testing.T) {
	inQueueTest(t, 1, func(q queueTest) {
		q.want("topic create u", 0)
		q.want("group reset w --share --topic u --to beginning --execute", 0)
		q.want("acl mode audit", 0)
		q.want("acl allow ANONYMOUS --operation all --cluster", 0)
		q.want("acl allow ANONYMOUS --operation all --group w", 0)
		q.want("acl allow ANONYMOUS --operation create,write,describe_configs --topic t --topic u --topic dlq.w --topic retry.w", 0)
		q.want("acl mode enforce", 0)

		for _, topic := range []string{"retry.w", "t", "u"} {
			q.want(createQueue, exitFailure, `needs READ on the topic "`+topic+`"`, "!created topic")
			q.want("group config w", 0, "! group\n")
			q.want("acl allow ANONYMOUS --operation read --topic "+topic, 0)
		}
		q.want(createQueue, 0, "is ready")
	})
}

func TestGroupCreateDoesNotReplayRetries(t *testing.T) {
	inQueueTest(t, 1, func(q queueTest) {
		q.want(createQueue, 0)
		q.store(payment("a"), payment("b"))
		q.work("w", "t", 2, kgo.AckReject)
		q.want("group retry w --all", 0)
		q.work("w", "retry.w", 2, kgo.AckAccept)
		q.want("group delete w --yes", 0)

		const skip = "group reset w --share --topic retry.w --to end --execute"
		q.want(createQueue, exitFailure, "has 2 records from earlier retries", "`oncemq "+skip+"`")
		q.want(skip, 0)
		q.want(createQueue, 0)
		q.work("w", "retry.w", 0, kgo.AckAccept)
	})
}

// Apache Kafka is such a cluster.
func TestGroupCreateChangesNothingInAClusterWithoutRetryBackoff(test *testing.T) {
	t := mirrorTest{test}
	addr := brokertest.Start(test, 1, smallInternalTopics).Addr(1)
	shim := brokershim.Start(test, addr, brokershim.Edit(func(_ *kmsg.DescribeConfigsRequest, resp *kmsg.DescribeConfigsResponse) {
		for i, r := range resp.Resources {
			resp.Resources[i].Configs = slices.DeleteFunc(r.Configs, func(c kmsg.DescribeConfigsResponseResourceConfig) bool {
				return c.Name == settings.ShareBackoffSetting
			})
		}
	}))
	t.want("topic create t -b "+addr, 0)

	t.want(createQueue+" -b "+shim, exitFailure, "a queue needs OnceMQ")
	t.want("topic list -b "+addr, 0, "!dlq", "!retry")
	t.want(createQueue+" -b "+addr, 0, "is ready")
}

func TestGroupCreateFollowsThePrefixAndTheStartSetting(t *testing.T) {
	inQueueTest(t, 1, func(q queueTest) {
		q.produce(0, 3)
		q.want(createQueue+" --config share.auto.offset.reset=latest", 0, "created topic failed-w\n")
		q.store(payment("a"))
		q.work("w", "t", 1, kgo.AckReject)

		q.want("group delete w --topic retry.w --yes", 0)
		q.want("group retry w --all", exitFailure, "no start offset in retry.w")
		q.want(createQueue, 0, "start offsets in 1 partition")
		q.want("group retry w --all", 0, "retried 1 dead letter;")
		q.work("w", "retry.w", 1, kgo.AckAccept)
	}, "errors.deadletterqueue.topic.name.prefix=failed-")
}

// Each denial interrupts the command at a later step, so its repeats also finish every partial run.
func TestQueueCommandsNameEachMissingRight(t *testing.T) {
	inQueueTest(t, 1, func(q queueTest) {
		q.store(payment("a"))
		q.want("acl mode audit", 0)
		q.want("acl allow ANONYMOUS --operation alter,describe --cluster", 0)
		q.want("acl mode enforce", 0)

		grantUntilDone := func(line string) (out string) {
			for range 20 {
				run := q.start(cmdutil.Env{}, line)
				if code := <-run.code; code == 0 {
					return run.out.String()
				}
				_, advice, found := strings.Cut(run.out.String(), "`oncemq acl allow ")
				if out = run.out.String(); !found {
					break
				}
				q.want("acl allow "+strings.Split(advice, "`")[0], 0)
			}
			q.Fatalf("%s does not succeed:\n%s", line, out)
			return ""
		}

		if out := grantUntilDone(createQueue); !strings.Contains(out, "cannot read the brokers' errors.deadletterqueue.topic.name.prefix") {
			q.Errorf("output lacks the warning about the prefix:\n%s", out)
		}
		q.want("group config w", 0, `topic.name +dlq.w +group`, `count.limit +10 +group`)
		q.work("w", "t", 1, kgo.AckReject)
		grantUntilDone("group retry w --all")
		q.work("w", "retry.w", 1, kgo.AckAccept)
		q.want("acl list --json", 0, `!"t".*"(?i:write|create)"`)
	})
}

func TestRetryGivesEachDeadLetterToItsGroupOnce(t *testing.T) {
	inQueueTest(t, 1, func(q queueTest) {
		q.want(createQueue, 0)
		q.store(payment("a"), payment("b"), payment("c"))
		q.work("w", "t", 3, kgo.AckReject)

		q.want("group retry w", exitUsage, "either positions or --all")
		q.want("group retry w 1", exitUsage, "PARTITION:OFFSET")
		q.want("group retry w --all --dry-run", 0, `0:1 +t/0 @ 1 +b +rejected +1 +failed`, "3 dead letters can be retried")
		q.want("group retry w 0:1 0:3 1:0", exitFailure, "the group has no workers", `0:1 .* retried\n`, "cannot retry 0:3", "cannot retry 1:0", "2 not possible")
		q.want("group retry w 0:1", 0, `0:1 .* retried earlier\n`)

		var runs []*runningCommand
		for range 4 {
			runs = append(runs, q.start(cmdutil.Env{}, "group retry w --all --json"))
		}
		sent := 0
		for _, run := range runs {
			run.want(0, `!"failed"`)
			sent += strings.Count(run.out.String(), `"sent":true`)
		}
		if sent != 2 {
			q.Errorf("concurrent runs sent %d records, want 2", sent)
		}

		// The record is the same after each round, although the topic has forgotten its keys.
		const want = `"card" "10" idempotency-key="b" oncemq.retry.topic="t" oncemq.retry.partition="0" oncemq.retry.offset="1" oncemq.retry.id="ID"`
		member := q.member(1)
		for round := range 3 {
			if got := describeRecord(q.work("w", "retry.w", 3, kgo.AckReject)[0]); got != want {
				q.Fatalf("round %d: record = %s, want %s", round, got, want)
			}
			q.want("topic alter retry.w --config dedup.by=none", 0)
			q.want("group retry w --all", exitFailure, "would store concurrent retries twice")
			q.want("topic alter retry.w --config dedup.by=header", 0)
			q.want("group retry w --all", 0, "the workers do not subscribe to retry.w", fmt.Sprintf("retried 3 dead letters; %d retried earlier", 3*round+3))
		}
		member.Close()

		q.want("topic alter retry.w --config retention.ms=1000000", 0)
		q.want("group retry w --all", exitFailure, "deletes its records, which may still wait")
	})
}

func TestRetryAfterATrimNeedsForce(t *testing.T) {
	inQueueTest(t, 1, func(q queueTest) {
		q.want(createQueue, 0)
		q.store(payment("a"), payment("b"))
		q.work("w", "t", 2, kgo.AckReject)
		q.want("group retry w 0:0", 0)
		q.work("w", "retry.w", 1, kgo.AckAccept)
		q.want("topic trim retry.w --before end --yes", 0)

		q.want("group retry w --all", exitFailure, `0:0 .* uncertain\n0:1 .* uncertain\n`, "may have been retried already")
		q.want("group retry w 0:1 --force", 0, "retried 1 dead letter;")

		// A dead letter that is newer than the oldest remaining retry is certain.
		q.pause(2 * time.Minute)
		q.work("w", "retry.w", 1, kgo.AckReject)
		q.want("group retry w 0:1 0:2", 0, "retried 1 dead letter; 1 retried earlier")

		q.want("topic delete retry.w --yes", 0, "shows which dead letters have been retried")
		q.want("group retry w --all", exitFailure, "topic retry.w does not exist")
		q.want("group retry w --all --dry-run", 0, "warning: topic retry.w does not exist", "3 dead letters can be retried")
		q.want(createQueue, exitFailure, "some can be retried twice", "!created topic")
		q.want(createQueue+" --force", 0, "all dead letters in dlq.w count as not retried")
	})
}

// The retry topic still knows the idempotency keys of its deleted records.
func TestForcedRetrySendsATrimmedRetryAgain(t *testing.T) {
	inQueueTest(t, 1, func(q queueTest) {
		q.want(createQueue, 0)
		q.store(payment("a"))
		q.work("w", "t", 1, kgo.AckReject)
		q.want("group retry w 0:0", 0)
		first := q.work("w", "retry.w", 1, kgo.AckAccept)[0]

		for range 2 {
			q.want("topic trim retry.w --before end --yes", 0)
			q.want("group retry w 0:0 --force", 0, "retried 1 dead letter;")
			q.want("group retry w 0:0 --force", 0, "retried 0 dead letters; 1 retried earlier")
			q.work("w", "retry.w", 1, kgo.AckAccept)
		}
		q.want("group retry w --all --dry-run", 0, "0 dead letters can be retried")

		// A deleted record has the key of the next forced retry.
		id := first.Headers[len(first.Headers)-1]
		id.Value = fmt.Appendf(nil, "%s/forced-4", id.Value)
		q.store(&kgo.Record{Topic: "retry.w", Key: first.Key, Value: first.Value, Headers: []kgo.RecordHeader{id}})
		q.want("topic trim retry.w --before end --yes", 0)
		q.want("group retry w 0:0 --force", exitFailure, "has dropped it as a duplicate")
	})
}

// A queue from before cluster version 6 has no list of its topics.
func TestRetryOfAllSkipsTopicsThatTheWorkersDoNotRead(t *testing.T) {
	inQueueTest(t, 1, func(q queueTest) {
		q.want(createQueue, 0)
		q.want("group alter w --delete-config share.retry.topics", 0)
		q.want("topic create own", 0)
		q.store(payment("a"), payment("b"), &kgo.Record{Topic: "own", Value: []byte("forged")})
		q.work("w", "t", 2, kgo.AckReject)
		q.work("w", "own", 1, kgo.AckReject)
		q.want("group retry w --all", exitFailure, "retried 0 dead letters; 0 retried earlier, 3 not possible")

		worker := q.member(1)
		defer worker.Close()
		intruder, _ := newClient(q.T, kgo.SeedBrokers(q.cluster.Addr(1)), kgo.Dialer(q.dial), kgo.ShareGroup("w"), kgo.ConsumeTopics("t", "own"))
		defer intruder.Close()
		q.pause(time.Second)
		q.want("group retry w --all", exitFailure, `0:2 +own/0 .* other_topic\n`, "1 not possible; 2 from t\n")

		q.want("group retry w 0:2 --topic own", exitUsage, "--topic requires --all")
		q.want("group retry w --all --topic t", 0, "left out 1 dead letter from other topics")
		q.want("group retry w --all --topic own", 0, "0 not possible; 1 from own\n")
	})
}

func TestRetryTakesOnlyTheGroupsOwnWholeRecords(t *testing.T) {
	inQueueTest(t, 1, func(q queueTest) {
		// Without dedup.header, the broker's ID of a dead letter hides the record's idempotency key.
		q.want("topic create dlq.all -p 2 --config errors.deadletterqueue.group.enable=true --config retention.ms=-1", 0)
		for _, group := range []string{"w", "other"} {
			q.want("group create "+group+" --share --topic t --config errors.deadletterqueue.topic.name=dlq.all", 0)
		}

		q.store(payment("a"), &kgo.Record{Key: []byte("k")}, &kgo.Record{Value: []byte{}},
			&kgo.Record{Headers: []kgo.RecordHeader{{Key: "__dlq.errors.group", Value: []byte("other")}, {Key: "oncemq.omitted"}}})
		q.work("w", "t", 4, kgo.AckReject)
		q.work("other", "t", 4, kgo.AckReject)
		q.want("group alter w --config errors.deadletterqueue.copy.record.enable=false", 0)
		q.store(payment("b"))
		q.work("w", "t", 1, kgo.AckReject)

		q.want("group retry w 0:4", exitFailure, `belongs to the group "other"`)
		q.want("group retry w --all", 0, "retried 4 dead letters; 0 retried earlier, 1 not possible",
			"left out 4 records in dlq.all", "warning: left out 1 dead letter without a copy")
		q.want("group retry w 0:8", exitFailure, "cannot retry 0:8: the dead letter has no copy of its record: the group did not have")
		q.work("other", "retry.other", 0, kgo.AckAccept)

		records := q.work("w", "retry.w", 4, kgo.AckAccept)
		for i, want := range []string{`"card" "10" idempotency-key="a"`, `"k" null`, `null ""`, `null null __dlq.errors.group="other" oncemq.omitted=null`} {
			if got, _, _ := strings.Cut(describeRecord(records[i]), " oncemq.retry."); got != want {
				q.Errorf("record %d = %s, want %s", i, got, want)
			}
		}
	})
}

// responseLoser is a connection that ends once the response to its first Produce request has arrived.
type responseLoser struct {
	net.Conn
	// lose reports whether the response is to be lost.
	lose     func() bool
	produced atomic.Bool
}

func (c *responseLoser) Write(request []byte) (int, error) {
	if len(request) > 6 && request[4] == 0 && request[5] == 0 { // the API key follows the size
		c.produced.Store(true)
	}
	return c.Conn.Write(request)
}

func (c *responseLoser) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if c.produced.Load() && c.lose() {
		_ = c.Close()
		return 0, io.EOF
	}
	return n, err
}

// interruptRetry stops the node that has stored a command's first batch, before the command learns of
// that. The node is back once the command has ended.
func (q queueTest) interruptRetry(line string, patterns ...string) {
	q.Helper()
	var lost atomic.Bool
	leader := make(chan int)
	stopped := make(chan struct{})
	run := q.start(cmdutil.Env{Dial: func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := q.dial(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return &responseLoser{Conn: conn, lose: func() bool {
			if lost.Swap(true) {
				return false
			}
			leader <- slices.Index(q.brokers, address) + 1
			<-stopped
			return true
		}}, nil
	}}, line)

	node := <-leader
	q.cluster.Stop(node)
	close(stopped)
	run.want(0, patterns...)
	q.cluster.Restart(node)
}

// The retry topic has forgotten its idempotency keys by the time of the repeat.
func TestRetryOutlastsAFailoverAndTheKeyWindow(t *testing.T) {
	inQueueTest(t, 3, func(q queueTest) {
		q.want(createQueue, 0)
		q.want("topic alter retry.w --config dedup.window.ms=60000", 0)
		var payments []*kgo.Record
		for i := range 15 { // enough for several batches
			payments = append(payments, payment(fmt.Sprint(i)))
			payments[i].Value = make([]byte, 100_000)
		}
		q.store(payments...)
		q.work("w", "t", 15, kgo.AckReject)

		for i := range 3 {
			q.interruptRetry(fmt.Sprintf("group retry w 0:%d 0:%d", i, i+10), "retried 2 dead letters; 0 retried earlier")
			q.pause(30 * time.Second)
		}
		q.want("group retry w --all", 0)
		q.pause(5 * time.Minute)
		q.want("group retry w --all", 0, "retried 0 dead letters; 15 retried earlier")
		q.work("w", "retry.w", 15, kgo.AckAccept)
	})
}

func TestLargeRecordsSurviveARetry(t *testing.T) {
	inQueueTest(t, 1, func(q queueTest) {
		noise := make([]byte, 2<<20)
		_, _ = rand.NewChaCha8([32]byte{}).Read(noise)
		values := []string{string(noise), strings.Repeat("compressible ", 400_000), "small"}

		q.want("topic alter t --config max.message.bytes=2100000", 0)
		q.want(createQueue, 0)
		for _, value := range values {
			q.store(kgo.StringRecord(value))
		}
		q.work("w", "t", 3, kgo.AckReject)

		q.want("topic alter retry.w --config max.message.bytes=1000000", 0)
		q.want("group retry w --all", exitFailure, "retried 2 dead letters", "cannot retry 0:0: .* exceed the max.message.bytes of retry.w")
		q.want("topic alter retry.w --config max.message.bytes=67108864", 0)
		q.want("group retry w --all", 0, "retried 1 dead letter;")
		q.work("w", "retry.w", 3, kgo.AckReject)
		q.want("group retry w --all", 0, "retried 3 dead letters")

		for i, r := range q.work("w", "retry.w", 3, kgo.AckAccept) {
			if want := values[(i+1)%3]; string(r.Value) != want {
				q.Errorf("record %d has %d bytes, and differs from the %d that were produced", i, len(r.Value), len(want))
			}
		}
	})
}
