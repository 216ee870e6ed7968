//go:build integration

package command

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/recordclient/queue"
	"github.com/oncemq/oncemq/internal/testutil/brokertest"
)

// lossyConn drops the writes that lose selects.
type lossyConn struct {
	net.Conn
	lose func(request []byte) bool
}

func (c lossyConn) Write(p []byte) (int, error) {
	if c.lose(p) {
		return len(p), nil
	}
	return c.Conn.Write(p)
}

// losing returns an environment that calls lose with a node's address for each request of an admin operation.
func (q queueTest) losing(operation string, lose func(address string) bool) cmdutil.Env {
	return cmdutil.Env{Dial: func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := q.dial(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return lossyConn{conn, func(p []byte) bool { return bytes.Contains(p, []byte(operation)) && lose(address) }}, nil
	}}
}

// allowOnly enforces ACLs, with each of rights as the flags of one.
func (q queueTest) allowOnly(rights ...string) {
	q.Helper()
	q.want("acl mode audit", 0)
	for _, flags := range append(rights, "alter,describe --cluster") {
		q.want("acl allow ANONYMOUS --operation "+flags, 0)
	}
	q.want("acl mode enforce", 0)
}

// firstLetter returns the first record of dlq.w.
func (q queueTest) firstLetter() *kgo.Record {
	client, _ := newClient(q.T, kgo.SeedBrokers(q.cluster.Addr(1)), kgo.Dialer(q.dial), kgo.ConsumeTopics("dlq.w"))
	defer client.Close()
	return client.PollRecords(q.Context(), 1).Records()[0]
}

func TestHeldRecordThatIsCompactedIsNotRetried(t *testing.T) {
	inQueueTest(t, 1, func(q queueTest) {
		q.want("topic alter t --config cleanup.policy=compact --config max.compaction.lag.ms=1000 --yes", 0)
		q.want(createOrdered, 0, "warning: compaction in t deletes")
		q.store(keyed("bob", "b1"), keyed("ann", "a1"))
		q.wantWork(kgo.AckReject, "b1", "a1")
		q.store(keyed("ann", "a2"))
		q.pause(5 * time.Minute)

		q.want("group retry w --all", exitFailure, "0:0 .* retried\n0:1 .* no_record\n", "its key stays held")
		q.wantWork(kgo.AckAccept, "b1")
		q.wantOpen(1)
		q.want("group skip w 0:1", 0)
		q.wantWork(kgo.AckAccept, "a2")
	})
}

func TestForgottenHoldAsksForItsRecordToBeProcessed(t *testing.T) {
	inQueueTest(t, 1, func(q queueTest) {
		q.want(createOrdered, 0)
		q.store(keyed("ann", "a1"))
		q.wantWork(kgo.AckReject, "a1")
		q.want("group reset w --topic t --to end --execute", 0)
		q.store(keyed("bob", "b1"))
		q.wantWork(kgo.AckAccept, "b1")

		q.want("group retry w --all", 0, "not_held\n", "do that from its dead letter before you skip it")
	})
}

// The command of 0.5.0 takes a record for a dead letter only if its last header lacks Kafka's prefix.
func TestDeadLetterOfAHeldKeyEndsWithKafkasPrefix(t *testing.T) {
	inQueueTest(t, 1, func(q queueTest) {
		q.want(createOrdered, 0)
		q.store(keyed("ann", "a1"))
		q.wantWork(kgo.AckReject, "a1")

		headers := q.firstLetter().Headers
		if last := headers[len(headers)-1].Key; !strings.HasPrefix(last, "__dlq.errors.") {
			q.Errorf("the last header is %s, want one that begins with __dlq.errors.", last)
		}
	})
}

func TestRetryOfAllLeavesAHoldWhoseDeadLetterIsRetried(t *testing.T) {
	inQueueTest(t, 1, func(q queueTest) {
		q.want(createOrdered, 0)
		q.store(keyed("ann", "a1"), keyed("ann", "a2"))
		q.wantWork(kgo.AckReject, "a1")
		copied := &kgo.Record{Topic: "retry.w", Value: []byte("a1")}
		for _, h := range q.firstLetter().Headers {
			if h.Key == "dead-letter-id" {
				copied.Headers = []kgo.RecordHeader{{Key: "oncemq.retry.id", Value: h.Value}}
			}
		}
		q.store(copied)

		q.want("group retry w --all", exitFailure, "t:0:0 .* uncertain\n", "although its dead letter is retried")
		q.wantWork(kgo.AckAccept)
		q.want("group skip w t:0:0", 0)
		q.wantWork(kgo.AckAccept, "a2")
	})
}

func TestLostResolutionIsNotTakenForAppliedWithoutProof(t *testing.T) {
	for name, c := range map[string]struct {
		// other ends the hold while the request is lost. Without its dead letter, it leaves no mark.
		other  string
		marks  bool
		again  bool
		code   int
		status string
	}{
		"skip":             {other: "skip", marks: true, code: exitFailure, status: "skipped earlier"},
		"unmarked skip":    {other: "skip", code: exitFailure, status: "uncertain"},
		"retry that fails": {other: "retry", again: true, status: "retried"},
	} {
		t.Run(name, func(t *testing.T) {
			inQueueTest(t, 1, func(q queueTest) {
				q.want(createOrdered, 0)
				q.store(keyed("ann", "a1"))
				q.wantWork(kgo.AckReject, "a1")

				var sent atomic.Bool
				run := q.start(q.losing("resolve_holds", func(string) bool { return !sent.Swap(true) }), "group retry w 0:0")
				q.pause(time.Second)
				if !c.marks {
					q.want("group alter w --config errors.deadletterqueue.topic.name= --yes", 0)
				}
				q.want("group "+c.other+" w t:0:0", 0)
				if c.again {
					q.wantWork(kgo.AckReject, "a1")
				}
				run.want(c.code, "0:0 .* "+c.status+"\n")
			})
		})
	}
}

func TestPauseCannotWaitForLocksInHiddenTopics(t *testing.T) {
	inQueueTest(t, 1, func(q queueTest) {
		q.newQueue(1)
		member := q.member(1)
		defer member.Close()
		member.PollFetches(q.Context())

		q.allowOnly("read,describe,alter_configs --group w")
		q.want("group pause w --wait", exitFailure, "is paused, but may still have locked records", "DESCRIBE on all topics")
	})
}

func TestResumeFailsBelowClusterVersion6(t *testing.T) {
	inQueueTest(t, 1, func(q queueTest) {
		q.cluster.StopAll()
		old := func(_ int, cfg *broker.Config) { cfg.Listen, cfg.OldestVersion = q.brokers[0], true }
		q.cluster = brokertest.Start(q.T, 1, brokertest.OnNetwork(q.net), old, smallInternalTopics, brokertest.Settings("wal.bytes=0"))

		q.want("topic create t -p 1", 0)
		q.newQueue(1)
		q.want("group resume w", exitFailure, "cluster version 6")
	})
}

func TestSkipOfAllLeavesARecordThatFailsDuringIt(t *testing.T) {
	inQueueTest(t, 2, func(q queueTest) {
		q.want("group alter w --config share.order=key", 0)
		second := func(r *kgo.Record) *kgo.Record {
			r.Partition = 1
			return r
		}
		q.store(keyed("ann", "a1"), second(keyed("bob", "b1")))
		q.work("w", "t", 2, kgo.AckReject)

		// The skip in the first partition is delayed, and a record of the second fails meanwhile.
		resume := make(chan struct{})
		run := q.start(q.losing("resolve_holds", func(string) bool {
			<-resume
			return false
		}), "group skip w --all --yes")
		q.pause(100 * time.Millisecond)
		q.store(second(keyed("cy", "c1")))
		q.wantWork(kgo.AckReject, "c1")
		close(resume)

		run.want(exitFailure, "t:1:1 .* uncertain\n", "skipped 2 held keys")
		q.want("group describe w", 0, "1 held key")
	})
}

func TestSkipAwaitsItsTurnOnlyWithTheRightToWrite(t *testing.T) {
	inQueueTest(t, 1, func(q queueTest) {
		q.want(createQueue, 0)
		client, _ := newClient(q.T, append(adminclient.Options(), kgo.SeedBrokers(q.cluster.Addr(1)), kgo.Dialer(q.dial))...)
		defer client.Close()

		errBusy := errors.New("busy")
		admin := adminclient.New(client, adminclient.Timeouts{Request: time.Minute, Leader: time.Minute, Retry: time.Minute})
		w := queue.Queue{Client: admin, Group: "w", Now: time.Now, AwaitTurn: func() error { return errBusy }}
		wantError := func(want error) {
			q.Helper()
			if err := w.Skip(q.Context(), queue.Selection{}, func(queue.Letter) {}); !errors.Is(err, want) {
				q.Errorf("Skip() = %v, want %v", err, want)
			}
		}

		wantError(errBusy)
		q.allowOnly("read,describe_configs --group w", "read --topic dlq.w")
		wantError(kerr.TopicAuthorizationFailed)
	})
}

func TestFailedCountOfDeadLettersIsShown(t *testing.T) {
	inQueueTest(t, 1, func(q queueTest) {
		q.want(createQueue, 0)
		q.start(q.losing("count_dead_letters", func(string) bool { return true }), "group describe w").want(0, `lag 0, \? open dead letters`)
	})
}

func TestTopicAddedToAnOlderQueueKeepsTheOthersRetriable(t *testing.T) {
	inQueueTest(t, 1, func(q queueTest) {
		q.want("topic create v", 0)
		q.want(createQueue, 0)
		q.want("group alter w --delete-config share.retry.topics", 0)
		q.store(payment("a"))
		q.work("w", "t", 1, kgo.AckReject)

		q.want("group create w --share --topic v", 0, "the group also reads t", "!set share.retry.topics")
		worker, _ := newClient(q.T, kgo.SeedBrokers(q.cluster.Addr(1)), kgo.Dialer(q.dial), kgo.ShareGroup("w"), kgo.ConsumeTopics("t", "v", "retry.w"))
		defer worker.Close()
		q.pause(time.Second)
		q.want("group retry w --all", 0, "retried 1 dead letter;")
		q.want(createQueue+" --topic v", 0, "set share.retry.topics=t,v\n")
	})
}

func TestHoldInAHiddenTopicStopsNoOtherRetry(t *testing.T) {
	inQueueTest(t, 1, func(q queueTest) {
		q.want(createOrdered, 0)
		q.want("topic create own", 0)
		q.store(keyed("ann", "a1"), &kgo.Record{Topic: "own", Key: []byte("x"), Value: []byte("x")})
		q.work("w", "own", 1, kgo.AckReject)
		q.wantWork(kgo.AckReject, "a1")
		q.allowOnly("read,describe_configs --group w", "read,write,describe_configs --topic t --topic dlq.w --topic retry.w")

		q.want("group retry w --all", exitFailure, "0:0 .* other_topic\n0:1 .* retried\n", "cannot retry 0:0: .*not authorized")
		q.wantWork(kgo.AckAccept, "a1")
		q.want("group skip w 0:0", exitFailure)
		q.want("group skip w 0:0 --force", 0)
		q.wantOpen(0)
	})
}

func TestNodeThatHangsDelaysOnlyTheFirstLookup(t *testing.T) {
	inQueueTest(t, 3, func(q queueTest) {
		q.want(createQueue, 0)
		q.produce(0, 3)
		q.work("w", "t", 3, kgo.AckReject)

		var hung atomic.Pointer[string]
		var lost atomic.Int64
		env := q.losing("look_up_dead_letters", func(address string) bool {
			hung.CompareAndSwap(nil, &address)
			return address == *hung.Load() && lost.Add(1) > 0
		})
		q.start(env, "group retry w 0:0 0:1 0:2").want(0, "retried 3 dead letters")
		if got := lost.Load(); got != 1 {
			q.Errorf("the node that hangs got %d lookups, want 1", got)
		}
	})
}

func TestHeldKeyFindsItsDeadLetterAfterPartitionsAreAdded(t *testing.T) {
	inQueueTest(t, 2, func(q queueTest) {
		q.want(createOrdered, 0)
		failing := keyed("ann", "a1")
		failing.Partition = 1
		q.store(failing)
		q.wantWork(kgo.AckReject, "a1")
		q.want("topic alter dlq.w --partitions 2 --yes", 0)

		q.want("group retry w t:1:0", 0)
		q.wantOpen(0)
	})
}

func TestRetryWarnsOfADeadLetterFromBeforeTheOrder(t *testing.T) {
	inQueueTest(t, 1, func(q queueTest) {
		q.want(createQueue, 0)
		q.store(keyed("ann", "a1"))
		q.wantWork(kgo.AckReject, "a1")
		q.want("group alter w --config share.order=key --yes", 0)
		q.want("group retry w --all", 0, "1 record failed before the queue was ordered")
	})
}

// A topic that does not admit dead letters has no index, so the command keeps only the named ones.
func TestNamedHoldsAreSettledWithoutAnIndex(t *testing.T) {
	inQueueTest(t, 1, func(q queueTest) {
		q.want(createOrdered, 0)
		q.store(keyed("ann", "a1"), keyed("bob", "b1"))
		q.wantWork(kgo.AckReject, "a1", "b1")
		q.want("group reset w --topic t --to beginning --execute", 0)
		q.wantWork(kgo.AckReject, "a1", "b1")
		admit := func(on bool) {
			q.want(fmt.Sprint("topic alter dlq.w --config errors.deadletterqueue.group.enable=", on), 0)
		}

		admit(false)
		q.want("group retry w 0:0", exitFailure, "a later dead letter stands for the record")
		q.want("group retry w 0:2 t:0:1", 0, "retried 1 dead letter and 1 held key")
		admit(true)
		q.wantOpen(2)
	})
}
