//go:build integration

package command

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"os/signal"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/testutil/brokertest"
	"github.com/oncemq/oncemq/internal/testutil/memnet"
)

// queueTest is a cluster in virtual time, with the topic t.
type queueTest struct {
	*testing.T
	cluster *brokertest.Cluster
	net     *memnet.Network
	brokers []string
}

func inQueueTest(t *testing.T, nodes int, test func(queueTest), settings ...string) {
	t.Parallel()

	// The first subscription starts the runtime's goroutines for signals, which no bubble may own.
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, os.Interrupt)
	signal.Stop(signals)

	synctest.Test(t, func(t *testing.T) {
		q := queueTest{T: t, net: memnet.New()}
		for node := range nodes {
			q.brokers = append(q.brokers, fmt.Sprint("127.0.0.1:", 9001+node))
		}
		listen := func(node int, cfg *broker.Config) { cfg.Listen = q.brokers[node-1] }
		q.cluster = brokertest.Start(t, nodes, brokertest.OnNetwork(q.net), listen, smallInternalTopics, brokertest.Settings(append(settings, "wal.bytes=0")...))
		q.want(fmt.Sprint("topic create t -p ", nodes), 0)
		test(q)
	})
}

// pause lets virtual time pass.
func (q queueTest) pause(d time.Duration) { <-time.After(d) }

func (q queueTest) dial(ctx context.Context, _, address string) (net.Conn, error) {
	conn, err := q.net.Dialer("client")(ctx, address)
	if err != nil {
		return nil, &net.OpError{Op: "dial", Err: err}
	}
	return conn, nil
}

// execute runs a command line, whose errors and, unless env has another, output go to out.
func (q queueTest) execute(ctx context.Context, env cmdutil.Env, out *watchedWriter, line string) int {
	if env.Out == nil {
		env.Out = out
	}
	if env.Dial == nil {
		env.Dial = q.dial
	}
	env.Err, env.Now, env.Random = out, time.Now, rand.Float64

	ctx, cancel := context.WithTimeout(ctx, 10*time.Minute)
	defer cancel()
	root := rootCommand(nil)
	root.SetErr(out)
	return execute(cmdutil.WithEnv(ctx, env), root, append(strings.Fields(line), "-b", strings.Join(q.brokers, ",")))
}

// want runs a command line, and checks its exit code and its output as matchAll does.
func (q queueTest) want(line string, code int, patterns ...string) {
	q.Helper()
	q.start(cmdutil.Env{}, line).want(code, patterns...)
}

// send writes values to a partition of t. `oncemq produce` would not use the network in memory.
func (q queueTest) send(partition int, values ...string) {
	q.Helper()
	client, _ := newClient(q.T, kgo.SeedBrokers(q.cluster.Addr(1)), kgo.Dialer(q.dial))
	defer client.Close()

	var records []*kgo.Record
	for _, value := range values {
		records = append(records, &kgo.Record{Topic: "t", Partition: int32(partition), Value: []byte(value)})
	}
	if err := client.ProduceSync(q.Context(), records...).FirstErr(); err != nil {
		q.Fatal(err)
	}
}

// produce writes the numbers from first to before next to partition 0.
func (q queueTest) produce(first, next int) {
	q.Helper()
	var values []string
	for n := first; n < next; n++ {
		values = append(values, fmt.Sprint(n))
	}
	q.send(0, values...)
}

// newQueue creates the share group w without delays at the beginning of t, which gets that many records.
func (q queueTest) newQueue(records int) {
	q.Helper()
	q.want("group reset w --share --topic t --to beginning --execute", 0, "share group w does not exist yet")
	q.want("group alter w --config share.retry.backoff.ms=0", 0)
	q.produce(0, records)
}

// member is a share consumer of franz-go in the group w.
func (q queueTest) member(records int32) *kgo.Client {
	client, _ := newClient(q.T, kgo.SeedBrokers(q.cluster.Addr(1)), kgo.Dialer(q.dial), kgo.ClientID("java"),
		kgo.ShareGroup("w"), kgo.ConsumeTopics("t"), kgo.ShareMaxRecords(records), kgo.ShareMaxRecordsStrict())
	return client
}

// runningCommand is a command in the background.
type runningCommand struct {
	t         *testing.T
	line      string
	out       watchedWriter
	interrupt func()
	code      chan int
}

func (q queueTest) start(env cmdutil.Env, line string) *runningCommand {
	ctx, cancel := context.WithCancel(q.Context())
	c := &runningCommand{t: q.T, line: line, interrupt: cancel, code: make(chan int, 1)}
	go func() { c.code <- q.execute(ctx, env, &c.out, line) }()
	return c
}

// want waits for the command's end.
func (c *runningCommand) want(code int, patterns ...string) {
	c.t.Helper()
	if got := <-c.code; got != code {
		c.t.Fatalf("%s: exit code %d, want %d:\n%s", c.line, got, code, &c.out)
	}
	if err := matchAll(c.line, c.out.String(), patterns...); err != nil {
		c.t.Fatal(err)
	}
}

// stalledOutput returns an output that blocks the write of a text until resume is called.
func stalledOutput(text string) (out *watchedWriter, stalled <-chan struct{}, resume func()) {
	reached, resumed := make(chan struct{}), make(chan struct{})
	stall := sync.OnceFunc(func() {
		close(reached)
		<-resumed
	})
	return &watchedWriter{onWrite: func(written string) {
		if strings.Contains(written, text) {
			stall()
		}
	}}, reached, func() { close(resumed) }
}

func TestShareGroupIsDescribedResetAndDeleted(t *testing.T) {
	inQueueTest(t, 1, func(q queueTest) {
		q.newQueue(10)
		q.want("group alter w --config errors.deadletterqueue.topic.name=dlq.t", 0, "dead-letter topic does not exist", "altered group w")

		member := q.member(5)
		records := member.PollFetches(q.Context()).Records()
		member.MarkAcks(kgo.AckAccept, records[0], records[4])
		member.MarkAcks(kgo.AckReject, records[1])
		member.PauseFetchTopics("t")
		if err := member.FlushAcks(q.Context()); err != nil {
			q.Fatal(err)
		}

		q.want("group list", 0, `w +Stable +share +1 +share +-\n`)
		q.want("group describe", 0, `^w: share group, Stable, 1 member, coordinator 1, lag 8\n`,
			`START +END +LAG +LOCKED +WAITING DEAD LETTERS\nt +0 +1 +10 +8 +\d +1\n`, "dead letters keep waiting", `TOPICS\njava .* t\n$`)
		q.want("group describe w --json", 0, `"type":"share"`, `"lag":8,"missed":null,"locked":\d,"waiting_dead_letters":1,"members"`,
			`"topics":\["t"\]`, `"committed_offset":1,"end_offset":10,`)
		for _, change := range []string{"reset w --topic t --to end --execute", "delete w --topic t", "delete w"} {
			q.want("group "+change, exitFailure, "active members")
		}
		member.Close()

		q.want("group reset w --all-topics --shift 2", 0, "even those that it has accepted", `START +NEW\nt +0 +1 +3\n`, "dry run")
		q.want("group reset w --all-topics --shift 2 --execute --json", 0, `"committed_offset":1,"new_offset":3`)
		q.want("consume t --share-group w -e -f %o:%D,", 0, "^3:1,4:1,5:1,6:1,7:1,8:1,9:1,$")

		q.want("group delete w --topic t:0", exitFailure, "whole topics")
		q.want("group delete w --topic other", exitFailure, "no committed offset in topic other")
		q.want("group delete w --topic t", 0, "^deleted offset of group w in t/0\n$")
		q.want("consume t --share-group w -e -f %o,", 0, "^0,1,2,3,4,5,6,7,8,9,$")
		q.want("group delete w", 0, "deleted group w")
		q.want("group describe w", exitFailure, "does not exist")
	})
}

func TestGroupsOfTheOtherTypeAreRejected(t *testing.T) {
	inQueueTest(t, 1, func(q queueTest) {
		q.newQueue(1)
		q.want("group reset c --topic t --to beginning --execute", 0, "for a share group, add --share")

		q.want("consume t --share-group c", exitFailure, "not a share group")
		q.want("group reset c --share --topic t --to end --execute", exitFailure, "is a consumer group")
		q.want("consume t --group w", exitFailure, "it is a share group; use --share-group")
		q.want("group describe", 0, "c: Empty.*lag 1\n", "w: share group, Empty.*lag 1\n")
	})
}

func TestGroupSettingsAreShownAndChanged(t *testing.T) {
	inQueueTest(t, 1, func(q queueTest) {
		q.want("group config w", 0, `share.auto.offset.reset +earliest +default\n`, `count.limit +-1 +default\n`)
		q.want("group alter w --config share.auto.offset.reset=earliest --dry-run", 0, "can be altered")
		q.want("group alter w --config share.auto.offset.reset=earliest --config share.delivery.count.limit=1", exitFailure, "was not altered")
		q.want("group alter w --config share.auto.ofset.reset=earliest", exitFailure, "share.auto.offset.reset")
		q.want("group alter w", exitUsage, "either --config or --delete-config")
		q.want("group config w", 0, "! group\n")

		q.want("group alter w --config share.auto.offset.reset=earliest --config share.record.lock.duration.ms=20s", 0, "^altered group w: .*ms=20000\n$")
		q.want("group config w --json", 0, `"name":"share.record.lock.duration.ms","value":"20000","source":"group"`)
		q.produce(0, 2)
		q.want("consume t --share-group w -e", 0, "^0\n1\n$")
		q.want("group alter w --config share.auto.offset.reset=latest --delete-config share.record.lock.duration.ms", 0, "applies only to topics that are new")
		q.want("group config w", 0, `share.record.lock.duration.ms +30000 +default`)

		q.want("topic create dlq.t", 0)
		q.want("group alter w --config errors.deadletterqueue.topic.name=dlq.t", 0, "does not take dead letters yet")
		q.want("group config w", 0, `count.limit +5 +default\n`)
		q.want("topic alter dlq.t --config errors.deadletterqueue.group.enable=true", 0)
		q.want("group alter w --config errors.deadletterqueue.topic.name=dlq.t", 0, "!warning")
		q.want("topic delete dlq.t", 0, "warning: dlq.t takes dead letters")
	})
}

func TestBrokerSetsDefaultsAndLimitsOfShareGroups(t *testing.T) {
	limits := map[string]struct{ low, value, high int }{
		"delivery.count.limit":       {3, 4, 7},
		"heartbeat.interval.ms":      {1000, 2000, 3000},
		"partition.max.record.locks": {200, 300, 3000},
		"record.lock.duration.ms":    {2000, 5000, 40_000},
		"session.timeout.ms":         {10_000, 20_000, 30_000},
	}
	settings := []string{"group.share.max.size=1"}
	for name, l := range limits {
		settings = append(settings, fmt.Sprintf("group.share.min.%s=%d", name, l.low), fmt.Sprintf("group.share.%s=%d", name, l.value),
			fmt.Sprintf("group.share.max.%s=%d", name, l.high))
	}

	inQueueTest(t, 1, func(q queueTest) {
		for name, l := range limits {
			q.want("group config w", 0, fmt.Sprintf(`\nshare.%s +%d +broker\n`, name, l.value))
			for value, code := range map[int]int{l.low - 1: exitFailure, l.low: 0, l.high: 0, l.high + 1: exitFailure} {
				q.want(fmt.Sprintf("group alter w --dry-run --config share.%s=%d", name, value), code)
			}
		}

		// The first record fails all its attempts.
		q.newQueue(2)
		for range limits["delivery.count.limit"].value {
			q.start(cmdutil.Env{Out: fullDisk{}}, "consume t --share-group w").want(exitFailure, "disk is full")
		}
		first := q.start(cmdutil.Env{}, "consume t --share-group w -f %o:%D,")
		q.pause(time.Minute)

		q.want("consume t --share-group w", exitFailure, "join share group w")
		first.interrupt()
		first.want(0, "^1:1,$")
	}, settings...)
}

func TestShareCommandsNameTheMissingACL(t *testing.T) {
	inQueueTest(t, 1, func(q queueTest) {
		q.produce(0, 1)
		q.want("acl mode audit", 0)
		q.want("acl allow ANONYMOUS --operation all --cluster", 0)
		q.want("acl allow ANONYMOUS --consume --topic t --group w", 0)
		q.want("acl mode enforce", 0)

		q.want("consume t --share-group other", exitFailure, "--consume --group other")
		q.want("group config w", exitFailure, "--operation describe_configs --group w")
		q.want("group alter w --delete-config share.isolation.level", exitFailure, "--operation alter_configs --group w")

		// The preset is enough for a worker, and for a reset.
		q.want("consume t --share-group w -e", 0, "^0\n$")
		q.want("group reset w --topic t --to beginning --execute", 0)
		q.want("consume t --share-group w -e", 0, "^0\n$")
	})
}

func TestWorkerRejectsFlagsThatDoNotApply(t *testing.T) {
	inQueueTest(t, 1, func(q queueTest) {
		for flags, reason := range map[string]string{
			"-G g": "either", "-p 0": "assigns", "-o end": "group reset", "--from-beginning": "group reset",
			"--isolation-level read_committed": "share.isolation.level", "--key k": "filter", "--header h": "filter",
			"--text x": "filter", "--field a=1": "filter", "--share-group=": "a group name is required",
		} {
			q.want("consume t --share-group w "+flags, exitUsage, reason)
		}
		q.want("consume t --exec true", exitUsage, "--exec needs --group or --share-group")
		q.want("consume t --share-group w --exec=", exitUsage, "a command is required")
		q.want("consume t -f %D", exitUsage, "needs --share-group")
		q.want("consume missing --share-group w", exitFailure, "topic missing does not exist")

		q.want("consume t --share-group w -e -F "+q.file("properties", "group.id=g\nisolation.level=read_committed\n"), 0, "isolation.level has no effect")
		q.want("group list", 0, "!\ng ")
	})
}

func (q queueTest) file(name, content string) string {
	path := filepath.Join(q.TempDir(), name)
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		q.Fatal(err)
	}
	return path
}

func TestNewWorkerExplainsThatItSkipsOldRecords(t *testing.T) {
	inQueueTest(t, 1, func(q queueTest) {
		q.produce(0, 2)
		q.want("consume t --share-group default -e", 0, "^0\n1\n$")

		q.want("group alter w --config share.auto.offset.reset=latest", 0)
		q.want("consume t --share-group w -e", 0, "^oncemq: share group w is new to topic t.*=latest.*`oncemq group reset w --topic t --to beginning --execute`\n$")
		q.produce(2, 3)
		q.want("consume t --share-group w -e --json", 0, `^{[^\n]*"payload":"2","delivery_count":1}\n$`)
	})
}

// Each run leaves the other records of its partitions and batches untouched.
func TestWorkerWithACountUsesUpNoOtherAttempts(t *testing.T) {
	inQueueTest(t, 3, func(q queueTest) {
		q.newQueue(1000)
		q.send(1, make([]string, 100)...)
		q.send(2, make([]string, 100)...)

		left := 1200
		for _, count := range []int{1, 2, 7, 700} {
			q.want(fmt.Sprint("consume t --share-group w -f %D -c ", count), 0, fmt.Sprintf("^1{%d}$", count))
			left -= count
			q.want("group describe w", 0, fmt.Sprintf("Empty.*lag %d\n", left))
		}
		q.want("consume t --share-group w -f %D -e", 0, fmt.Sprintf("^1{%d}$", left))
	})
}

func TestWorkerAcceptsOnlyWhatIsWrittenAndSynced(t *testing.T) {
	inQueueTest(t, 1, func(q queueTest) {
		q.newQueue(5)
		q.start(cmdutil.Env{Out: fullDisk{}}, "consume t --share-group w").want(exitFailure, "disk is full")

		syncs := 0
		failSecond := func() error {
			if syncs++; syncs == 2 {
				return errors.New("I/O error")
			}
			return nil
		}
		q.start(cmdutil.Env{OutSync: failSecond}, "consume t --share-group w -f %o:%D,").want(exitFailure, "^0:2,1:1,2:1,.*not accepted: I/O error")
		q.want("consume t --share-group w -e -f %o:%D,", 0, "^1:2,2:2,3:1,4:1,$")
	})
}

type fullDisk struct{}

func (fullDisk) Write([]byte) (int, error) { return 0, errors.New("disk is full") }

func TestWorkerStopsAtARecordThatItCannotDecode(t *testing.T) {
	inQueueTest(t, 1, func(q queueTest) {
		q.newQueue(0)
		q.send(0, "\x02a", "\x7f", "\x02b", "\x02c")

		q.want("consume t --share-group w --value-schema-file "+q.file("value.avsc", `"string"`), exitFailure,
			`^"a"\n"b"\noncemq: t/0 @ 1 is neither printed nor accepted \(delivery 1\): decode value`)
		q.want("consume t --share-group w -e -f %o:%D,", 0, "^1:2,3:1,$")
	})
}

// Ctrl-C ends the reader too, which explains a broken pipe but no other error.
func TestSignalHidesNoFailureOfAWorker(t *testing.T) {
	inQueueTest(t, 1, func(q queueTest) {
		q.newQueue(1)
		syncing, interrupted := make(chan struct{}), make(chan struct{})
		failSync := func() error {
			close(syncing)
			<-interrupted
			return errors.New("I/O error")
		}

		worker := q.start(cmdutil.Env{Out: brokenPipe{}, OutSync: failSync}, "consume t --share-group w")
		<-syncing
		worker.interrupt()
		close(interrupted)
		worker.want(exitFailure, "not accepted: I/O error")
	})
}

type brokenPipe struct{}

func (brokenPipe) Write([]byte) (int, error) { return 0, syscall.EPIPE }

func TestWorkerKeepsItsLocksWhileTheOutputBlocks(t *testing.T) {
	inQueueTest(t, 1, func(q queueTest) {
		q.newQueue(4)
		out, stalled, resume := stalledOutput("1:")
		slow := q.start(cmdutil.Env{Out: out}, "consume t --share-group w -f %o:%D,")
		<-stalled

		q.pause(3 * time.Minute)
		q.want("group describe w", 0, `t +0 +1 +4 +3 +2 +0\n`)
		q.want("consume t --share-group w -e -f %o:%D,", 0, "^3:1,$")

		slow.interrupt()
		resume()
		slow.want(0, "^$")
		q.want("group describe w", 0, "Empty.*lag 0\n")
	})
}

func TestWorkerReportsLocksThatItLoses(t *testing.T) {
	for name, lose := range map[string]func(queueTest){
		"renewal is off": func(q queueTest) { q.pause(time.Minute) },
		"the node restarts": func(q queueTest) {
			q.cluster.Stop(1)
			q.cluster.Restart(1)
			q.pause(20 * time.Second)
		},
	} {
		t.Run(name, func(t *testing.T) {
			inQueueTest(t, 1, func(q queueTest) {
				q.newQueue(2)
				q.want(fmt.Sprint("group alter w --config share.renew.acknowledge.enable=", name != "renewal is off"), 0)
				out, stalled, resume := stalledOutput("0:")
				slow := q.start(cmdutil.Env{Out: out}, "consume t --share-group w -e -f %o:%D,")
				<-stalled

				lose(q)
				resume()
				slow.want(exitFailure, "failed to renew the locks in t/0", "failed to accept 1 record of t/0 from offset 0", "printed 1 record that may not be accepted")
				if got := out.String(); got != "0:1,0:2,1:1," {
					q.Errorf("output = %q, want the first record twice", got)
				}
			})
		})
	}
}

func TestWorkerFollowsLeadersAndPartitions(t *testing.T) {
	inQueueTest(t, 3, func(q queueTest) {
		q.newQueue(1)
		worker := q.start(cmdutil.Env{}, "consume t --share-group w")
		produced := []string{"(?m)^0$"}
		produceEverywhere := func(round, partitions int) {
			for partition := range partitions {
				value := fmt.Sprintf("r%dp%d", round, partition)
				q.send(partition, value)
				produced = append(produced, value)
			}
			q.pause(20 * time.Second)
			if err := matchAll("the worker", worker.out.String(), produced...); err != nil {
				q.Fatal(err)
			}
		}

		// One of the nodes is also the coordinator.
		for node := 1; node <= 3; node++ {
			q.pause(5 * time.Second)
			q.cluster.Stop(node)
			q.pause(time.Minute)
			q.cluster.Restart(node)
			produceEverywhere(node, 3)
		}
		q.want("topic alter t -p 4", 0)
		produceEverywhere(4, 4)
		q.want("group describe w", 0, "Stable, 1 member.*lag 0\n")

		q.want("topic delete t", 0)
		worker.want(exitFailure, "topic t was deleted", "!failed to")
	})
}

func TestWorkerDoesNotTakeAMissingCoordinatorForAnEmptyQueue(t *testing.T) {
	inQueueTest(t, 3, func(q queueTest) {
		q.newQueue(1)
		q.want("topic alter __consumer_offsets --replication-factor 1 --yes --wait", 0)

		var described watchedWriter
		q.execute(q.Context(), cmdutil.Env{}, &described, "group describe w")
		q.cluster.Stop(int(regexp.MustCompile(`coordinator (\d)`).FindStringSubmatch(described.String())[1][0] - '0'))
		q.pause(time.Minute)

		q.want("consume t --share-group w -e", exitFailure, "warning: join share group w: .*; retrying", "no records received for 1m0s")
	})
}

func TestShareGroupWithAnUnavailablePartition(t *testing.T) {
	inQueueTest(t, 3, func(q queueTest) {
		q.want("topic create lone -p 3 --replication-factor 1", 0)
		q.want("group reset w --share --topic lone --to beginning --execute", 0)
		q.want("consume lone --share-group w -e", 0)
		q.cluster.Stop(3)
		q.pause(time.Minute)

		q.want("group describe w", exitFailure, "share group, Empty.*lag \\?\n", `lone +\d +\? +\? +\? +\? +\?\n`, `lone +\d +0 +0 +0 +0 +0\n`, "get the state of share group")
		q.want("group reset w --all-topics --to end --execute", exitFailure, "nothing was changed")
		q.want("consume lone --share-group w -e", exitFailure, "no leader.*; retrying", "no records received for 1m0s")
	})
}
