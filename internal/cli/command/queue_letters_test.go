//go:build integration

package command

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

// countingConn counts the bytes that a command reads.
type countingConn struct {
	net.Conn
	read *atomic.Int64
}

func (c countingConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	c.read.Add(int64(n))
	return n, err
}

// bytesRead runs a command line that must succeed, and returns how much it has read from the brokers.
func (q queueTest) bytesRead(line string, patterns ...string) int64 {
	q.Helper()
	var read atomic.Int64
	q.start(cmdutil.Env{Dial: func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := q.dial(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return countingConn{conn, &read}, nil
	}}, line).want(0, patterns...)
	return read.Load()
}

// wantOpen checks the open dead letters of group w.
func (q queueTest) wantOpen(want int64) {
	q.Helper()
	q.want("group describe w --json", 0, fmt.Sprintf(`"open_dead_letters":%d\b`, want))
}

func TestOneDeadLetterCostsNoReadOfTheEarlierRetries(t *testing.T) {
	inQueueTest(t, 3, func(q queueTest) {
		const earlier, size = 20, 100_000
		q.want(createQueue, 0)
		noise := rand.NewChaCha8([32]byte{})
		for i := range earlier {
			r := payment(fmt.Sprint(i))
			r.Value = make([]byte, size)
			_, _ = noise.Read(r.Value)
			q.store(r)
		}
		q.work("w", "t", earlier, kgo.AckReject)
		q.want("group retry w --all", 0, "retried 20 dead letters")
		q.store(payment("last"))
		q.work("w", "t", 1, kgo.AckReject)

		for _, step := range [][2]string{{" --dry-run", "failed"}, {"", "retried"}, {"", "retried earlier"}} {
			if read := q.bytesRead("group retry w 0:20"+step[0], "0:20 .* "+step[1]+"\n"); read > size {
				q.Errorf("group retry%s has read %d bytes, want less than the %d of one earlier retry", step[0], read, size)
			}
		}
	})
}

// The index is only in memory, and the topics' idempotency keys last a minute.
func TestStatusOfDeadLettersOutlastsRestartsAndTrims(t *testing.T) {
	inQueueTest(t, 3, func(q queueTest) {
		q.want(createQueue, 0)
		q.wantOpen(0)
		q.want("topic alter retry.w --config dedup.window.ms=60000", 0)
		q.store(payment("a"), payment("b"), payment("c"), payment("d"))
		q.work("w", "t", 4, kgo.AckReject)
		q.wantOpen(4)
		q.want("group retry w 0:1", 0)
		q.want("group skip w 0:2", 0)

		for node := 1; node <= 3; node++ {
			q.cluster.Stop(node)
			q.pause(time.Minute)
			q.want("group retry w --all --dry-run", 0, "0:0 .* failed\n0:1 .* retried\n0:2 .* skipped\n0:3 .* failed\n")
			q.cluster.Restart(node)
			q.pause(10 * time.Second)
			q.wantOpen(2)
		}

		q.want("topic trim dlq.w --before 1 --yes", 0)
		q.wantOpen(1)
		q.want("topic trim retry.w --before end --yes", 0)
		q.wantOpen(2)
		q.want("group skip w --all --yes", 0, "skipped 2 dead letters; 0 retried earlier, 1 skipped earlier")
		q.wantOpen(0)
	})
}

func TestSkipDismissesADeadLetter(t *testing.T) {
	inQueueTest(t, 1, func(q queueTest) {
		q.want(createQueue, 0)
		q.store(payment("a"), payment("b"), payment("c"))
		q.work("w", "t", 3, kgo.AckReject)
		q.want("group describe w", 0, "lag 0, 3 open dead letters")
		q.want("group list", 0, "OPEN DEAD LETTERS", `w .* 3\n`)

		q.want("group skip w", exitUsage, "either positions or --all")
		q.want("group skip w t:0", exitUsage, "TOPIC:PARTITION:OFFSET")
		q.want("group skip w --all", exitFailure, "pass --yes")
		q.want("group skip w --all --dry-run", 0, "3 dead letters can be skipped")
		q.want("group retry w 0:0", 0)
		q.want("group skip w 0:0 0:1 0:9 t:0:2", exitFailure, "0:0 .* retried earlier\n0:1 .* skipped\n", "cannot skip 0:9", "cannot skip t:0:2")
		q.want("group skip w 0:1", 0, "0:1 .* skipped earlier\n")
		q.wantOpen(1)

		q.want("group retry w 0:1", exitFailure, "cannot retry 0:1: it has been skipped", "retried 0 dead letters; 0 retried earlier, 1 skipped earlier")
		q.want("group retry w --all --force", 0, "retried 1 dead letter;", "!left out")
		q.work("w", "retry.w", 2, kgo.AckAccept)
		q.want("group describe w", 0, "!open dead letter")

		q.want("group retry w 0:1 --force", 0, "0:1 .* retried\n")
		q.want("group retry w 0:1 --force", 0, "0:1 .* retried earlier\n")
		q.work("w", "retry.w", 1, kgo.AckAccept)
	})
}

// These groups have neither a retry topic nor copies, and their dead-letter topic has no idempotency keys.
func TestSkipConcernsOneGroupOfASharedTopic(t *testing.T) {
	inQueueTest(t, 2, func(q queueTest) {
		q.want("topic create dlq.all -p 2 --config errors.deadletterqueue.group.enable=true", 0)
		q.send(0, "a")
		q.send(1, "b")
		for _, group := range []string{"w", "other"} {
			q.want("group alter "+group+" --config errors.deadletterqueue.topic.name=dlq.all", 0)
			q.work(group, "t", 2, kgo.AckReject)
		}

		q.wantOpen(2)
		q.want("group skip w --all --yes", 0, "skipped 2 dead letters")
		q.wantOpen(0)
		q.want("group describe other", 0, "2 open dead letters")
	})
}

func TestRetryKeepsToItsRate(t *testing.T) {
	inQueueTest(t, 1, func(q queueTest) {
		q.want(createQueue, 0)
		q.produce(0, 12)
		q.work("w", "t", 12, kgo.AckReject)
		q.want("group retry w --all --rate -1", exitUsage, "must not be negative")

		// A dead letter that is skipped during the run stays skipped.
		run := q.start(cmdutil.Env{}, "group retry w --all --rate 2")
		q.pause(2 * time.Second)
		q.want("group skip w 0:11", 0, "skipped 1 dead letter;")
		run.want(0, "retried 11 dead letters; 0 retried earlier, 1 skipped earlier")

		records := q.work("w", "retry.w", 11, kgo.AckAccept)
		for i, r := range records[1:] {
			if gap := r.Timestamp.Sub(records[i].Timestamp); gap < 450*time.Millisecond || gap > 600*time.Millisecond {
				q.Errorf("retry %d came %v after the one before, want 500ms", i+1, gap)
			}
		}
	})
}

func TestRetryOfAllTakesTheTopicsOfGroupCreate(t *testing.T) {
	inQueueTest(t, 1, func(q queueTest) {
		q.want("topic create u", 0)
		q.want("topic create own", 0)
		q.want(createQueue, 0)
		q.want("group create w --share --topic u", 0, "set share.retry.topics=t,u\n")
		q.store(payment("a"), &kgo.Record{Topic: "u", Value: []byte("b")}, &kgo.Record{Topic: "own", Value: []byte("forged")})
		for _, topic := range []string{"t", "u", "own"} {
			q.work("w", topic, 1, kgo.AckReject)
		}
		q.want("group retry w --all", exitFailure, "own/0 .* other_topic\n", "1 from t, 1 from u\n")

		// The forger is the only member.
		forger, _ := newClient(q.T, kgo.SeedBrokers(q.cluster.Addr(1)), kgo.Dialer(q.dial), kgo.ShareGroup("w"), kgo.ConsumeTopics("own"))
		defer forger.Close()
		q.pause(time.Second)
		q.want("group retry w --all", exitFailure, "own/0 .* other_topic\n")

		q.want("topic create v", 0)
		q.want("group create w --share --topic v", 0, "set share.retry.topics=t,u,v\n", "the group has also read own")
	})
}

const createOrdered = createQueue + " --ordered"

func keyed(key, value string) *kgo.Record { return &kgo.Record{Key: []byte(key), Value: []byte(value)} }

// wantWork has a member of w acknowledge the records of t, and checks their values.
func (q queueTest) wantWork(ack kgo.AckStatus, want ...string) {
	q.Helper()
	var got []string
	for _, r := range q.work("w", "t", len(want), ack) {
		got = append(got, string(r.Value))
	}
	if !slices.Equal(got, want) {
		q.Fatalf("the group got %v, want %v", got, want)
	}
}

func TestRetryReopensAHeldKeyOncePerDeadLetter(t *testing.T) {
	inQueueTest(t, 3, func(q queueTest) {
		q.want(createOrdered, 0)
		q.store(keyed("ann", "1"), keyed("ann", "2"), keyed("ann", "3"))
		q.wantWork(kgo.AckReject, "1")

		var runs []*runningCommand
		for range 3 {
			runs = append(runs, q.start(cmdutil.Env{}, "group retry w --all --json"))
		}
		sent := 0
		for _, run := range runs {
			run.want(0, `"holds_key":true`, "!retry.w")
			sent += strings.Count(run.out.String(), `"sent":true`)
		}
		if sent != 1 {
			q.Errorf("concurrent runs have reopened the key %d times, want 1", sent)
		}

		// The second failure has a dead letter of its own.
		q.wantWork(kgo.AckReject, "1")
		q.want("group retry w 0:0 --force", 0, "retried earlier\n")
		q.want("group skip w 0:0", 0, "retried earlier\n")
		q.wantWork(kgo.AckAccept)
		q.wantOpen(1)

		q.want("group retry w t:0:1", exitFailure, "no key is held at this offset")
		q.want("group retry w t:0:0", 0, "retried 1 held key;")
		q.wantOpen(0)
		q.wantWork(kgo.AckReject, "1")

		q.want("group skip w 0:4", 0, "skipped 1 dead letter;")
		q.want("group retry w 0:4 --force", exitFailure, "skipped earlier\n")
		q.wantWork(kgo.AckAccept, "2", "3")
		q.want("group retry w --all --dry-run", 0, "0:0 .* retried\n0:2 .* retried\n0:4 .* skipped\n")
		q.work("w", "retry.w", 0, kgo.AckAccept)
	})
}

func TestOrderedQueueRetriesARecordWithoutAKeyAsACopy(t *testing.T) {
	inQueueTest(t, 1, func(q queueTest) {
		q.want(createOrdered, 0)
		forged := []kgo.RecordHeader{{Key: "__dlq.errors.oncemq.hold", Value: []byte("0")}}
		q.store(keyed("ann", "1"), &kgo.Record{Value: []byte("loose"), Headers: forged})
		q.wantWork(kgo.AckReject, "1", "loose")

		q.want("group retry w --all", 0, "retried 2 dead letters;")
		q.wantWork(kgo.AckAccept, "1")
		if got := describeRecord(q.work("w", "retry.w", 1, kgo.AckAccept)[0]); !strings.HasPrefix(got, `null "loose" __dlq.errors.oncemq.hold="0" oncemq.retry.`) {
			q.Errorf("the retry is %s, want the record without a key, with its own header", got)
		}
	})
}

func TestHeldKeysNeedNoDeadLetter(t *testing.T) {
	for name, c := range map[string]struct{ create, afterFailure string }{
		"no topic":      {"group alter w --config share.order=key", "group describe w"},
		"deleted":       {createOrdered, "topic trim dlq.w --before end --yes"},
		"deleted topic": {createOrdered, "topic delete dlq.w --yes"},
	} {
		t.Run(name, func(t *testing.T) {
			inQueueTest(t, 1, func(q queueTest) {
				q.want(c.create, 0)
				q.store(keyed("ann", "a1"), keyed("bob", "b1"), keyed("cy", "c1"), keyed("ann", "a2"))
				q.wantWork(kgo.AckReject, "a1", "b1", "c1")
				q.want(c.afterFailure, 0)

				q.want("group retry w --all --dry-run", 0, `t:0:1 +t/0 @ 1 +- +held +1 +failed`, "3 held keys can be retried")
				q.want("group skip w t:0:0", 0, "skipped 1 held key;")
				q.want("group skip w t:0:0", exitFailure, "no key is held")
				q.wantWork(kgo.AckAccept, "a2")

				// The holds outlast the setting.
				q.want("group alter w --config share.order=none --yes", 0)
				q.want("group retry w --all --rate 1", 0, "retried 2 held keys;")
				q.wantWork(kgo.AckAccept, "b1", "c1")
			})
		})
	}
}

func TestDeadLetterFromBeforeAResetEndsNoHold(t *testing.T) {
	inQueueTest(t, 1, func(q queueTest) {
		q.want(createOrdered, 0)
		q.store(keyed("ann", "1"), keyed("ann", "2"))
		q.wantWork(kgo.AckReject, "1")

		// The partition has the old hold until a worker joins.
		q.want("group reset w --topic t --to beginning --execute", 0)
		q.want("group retry w 0:0", exitFailure, "0:0 .* uncertain\n", "after a worker has fetched")
		q.want("group retry w 0:0 --force", exitFailure, "0:0 .* not_held\n")

		q.wantWork(kgo.AckReject, "1")
		q.want("group retry w 0:0", exitFailure, "a later dead letter stands for the record")
		q.wantOpen(2)
		q.want("group skip w 0:0", 0, "0:0 .* skipped\n")
		q.wantWork(kgo.AckAccept)

		q.want("group retry w 0:1", 0)
		q.wantWork(kgo.AckAccept, "1", "2")
		q.wantOpen(0)
	})
}

func TestHeldRecordThatIsDeletedCanOnlyBeSkipped(t *testing.T) {
	inQueueTest(t, 1, func(q queueTest) {
		q.want(createOrdered, 0)
		q.store(keyed("ann", "1"), keyed("ann", "2"))
		q.wantWork(kgo.AckReject, "1")
		q.want("topic trim t --before 1 --yes", 0)

		q.want("group retry w 0:0", exitFailure, "the record is deleted from t")
		q.want("group retry w --all", exitFailure, "its key stays held; process it from the copy", "!without a copy")
		q.want("group skip w 0:0", 0)
		q.wantWork(kgo.AckAccept, "2")
	})
}

// The test writes the dead letter while the broker cannot, as a leader does that fails before the hold.
func TestRetryWaitsForTheHoldOfACommittedDeadLetter(t *testing.T) {
	inQueueTest(t, 1, func(q queueTest) {
		q.want(createOrdered, 0)
		q.want("topic alter dlq.w --config errors.deadletterqueue.group.enable=false", 0)
		q.store(keyed("ann", "1"))
		q.wantWork(kgo.AckReject, "1")

		letter := &kgo.Record{Topic: "dlq.w"}
		for pair := range strings.FieldsSeq("__dlq.errors.topic=t __dlq.errors.partition=0 __dlq.errors.offset=0 __dlq.errors.group=w dead-letter-id=1 __dlq.errors.oncemq.hold=0") {
			name, value, _ := strings.Cut(pair, "=")
			letter.Headers = append(letter.Headers, kgo.RecordHeader{Key: name, Value: []byte(value)})
		}
		q.store(letter)
		q.want("group skip w 0:0", exitFailure, "has yet to hold the key")

		run := q.start(cmdutil.Env{}, "group retry w 0:0")
		q.pause(2 * time.Second)
		q.want("topic alter dlq.w --config errors.deadletterqueue.group.enable=true", 0)
		run.want(0, "retried 1 dead letter;")
		q.wantWork(kgo.AckAccept, "1")
	})
}

// The test ends the hold as a command does that is killed before its mark.
func TestInterruptedRetryOfAHeldKeyIsNotRepeated(t *testing.T) {
	inQueueTest(t, 1, func(q queueTest) {
		q.want(createOrdered, 0)
		q.store(keyed("ann", "1"))
		q.wantWork(kgo.AckReject, "1")

		client, _ := newClient(q.T, append(adminclient.Options(), kgo.SeedBrokers(q.cluster.Addr(1)), kgo.Dialer(q.dial))...)
		defer client.Close()
		admin := adminclient.New(client, adminclient.Timeouts{})
		at := adminapi.GroupPartition{Group: "w", Topic: "t"}
		page, err := admin.Holds(q.Context(), adminapi.HoldsArguments{GroupPartition: at, Limit: 1})
		if err == nil {
			_, err = admin.Resolve(q.Context(), adminapi.ResolveArguments{GroupPartition: at, StateID: page.StateID, Heads: []adminapi.Head{{}}})
		}
		if err != nil {
			q.Fatal(err)
		}

		// Neither command takes the old dead letter for that of the new hold.
		q.wantWork(kgo.AckReject, "1")
		q.want("group retry w 0:0", exitFailure, "0:0 .* not_held\n")
		q.want("group skip w 0:0", 0, "0:0 .* skipped\n")
		q.want("group describe w", 0, "1 open dead letter, 1 held key")
	})
}
