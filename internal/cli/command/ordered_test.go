//go:build integration

package command

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/cli/cmdutil"
)

// sendKeyed writes records to partition 0 of t. Each value is also its key, without the final digit.
func (q queueTest) sendKeyed(values ...string) {
	q.Helper()
	client, _ := newClient(q.T, kgo.SeedBrokers(q.cluster.Addr(1)), kgo.Dialer(q.dial))
	defer client.Close()

	var records []*kgo.Record
	for _, value := range values {
		records = append(records, &kgo.Record{Topic: "t", Key: []byte(value[:len(value)-1]), Value: []byte(value)})
	}
	if err := client.ProduceSync(q.Context(), records...).FirstErr(); err != nil {
		q.Fatal(err)
	}
}

// rejectFirsts runs a member for a while. It rejects the values that end with 1, and accepts the others.
func (q queueTest) rejectFirsts() {
	member := q.member(10)
	defer member.Close()

	ctx, cancel := context.WithTimeout(q.Context(), 5*time.Second)
	defer cancel()
	for ctx.Err() == nil {
		member.PollFetches(ctx).EachRecord(func(r *kgo.Record) {
			r.Ack(map[bool]kgo.AckStatus{true: kgo.AckReject, false: kgo.AckAccept}[strings.HasSuffix(string(r.Value), "1")])
		})
	}
}

func TestHeldKeysAreDescribedAndFailAWorkerThatIsToEnd(t *testing.T) {
	inQueueTest(t, 1, func(q queueTest) {
		q.want("group create w --share --ordered --topic t", 0, "share.order=key", "ordered share group w is ready")
		q.sendKeyed("ann1", "ann2", "ann3", "bob\x1b1")
		q.rejectFirsts()
		q.sendKeyed("eve2", "ann4")

		q.want("consume t --share-group w -e", 1, "^eve2\n", "share group w has 2 held keys with 5 records unfinished; see `oncemq group describe w`")
		q.want("group describe w", 0, `^w: share group, ordered by key, Empty, 0 members, coordinator 1, lag 5, 2 open dead letters, 2 held keys`,
			`HELD +BLOCKED\n`, `\nt +0 +0 +6 +5 +0 +0 +2 +3\n`,
			`HELD KEY +RECORD +ATTEMPTS +BLOCKED\nann +t:0:0 +1 +3\n"?bob\\x1b"? +t:0:3 +1 +0\n`, "`oncemq group retry w RECORD`")
		q.want("group describe w --held 1", 0, `t:0:0 +1 +3\nand 1 more, which --held 2 lists\n`)
		q.want("group describe w --held 1 --json", 0, `"ordered":true,"held_keys":2,"blocked":3,`,
			`"holds":\[{"position":"t:0:0","topic":"t","partition":0,"offset":0,"retries":0,"attempts":1,"waiting":3,"key":"ann"}\]`)
		q.want("group describe w --held -1", 2, "--held must be from 0")
		q.want("group skip typo t:0:0", 1, "does not exist")
		q.want("group skip w t:9:0", 1, "the topic or its partition does not exist")
		q.want("group reset w --topic t --to end", 0, "the group has 2 held keys, and 3 records behind them")

		// The new record waits for the held keys.
		q.want("group alter w --config share.order=none", 0)
		q.sendKeyed("joe2")
		q.want("consume t --share-group w -e", 1, "delivery has stopped in t/0: share.order has changed")
		q.want("group describe w", 0, "\ndelivery has stopped in t/0: share.order has changed")

		q.want("group pause w", 0)
		q.want("group retry w t:0:0", 0, "the group is paused")
	})
}

func TestPausedGroupGetsNoRecordsUntilItIsResumed(t *testing.T) {
	inQueueTest(t, 1, func(q queueTest) {
		q.newQueue(1)
		member := q.member(1)
		locked := member.PollFetches(q.Context()).Records()
		q.want("group pause w", 0, "paused share group w, whose members still have 1 record; `oncemq group resume w` restarts it")
		q.produce(1, 3)

		waiting := q.start(cmdutil.Env{}, "group pause w --wait --json")
		q.pause(5 * time.Second)
		if len(waiting.code) > 0 {
			t.Errorf("--wait has ended while a record is locked:\n%s", &waiting.out)
		}
		member.MarkAcks(kgo.AckAccept, locked...)
		member.Close()
		waiting.want(0, `{"group":"w","paused":true,"locked":0}`)

		q.want("group describe w", 0, `^w: share group, PAUSED, Empty, .* lag 2`, "\ndelivery has stopped: the group is paused")
		q.want("consume t --share-group w -e", 1, "^oncemq.*share group w has unfinished records: the group is paused; `oncemq group resume w`")
		q.want("group resume w", 0, "^resumed share group w\n$")
		q.want("consume t --share-group w -e -f %s#%D,", 0, "^1#1,2#1,$")

		q.want("group pause w", 0)
		q.want("group delete w --yes", 0)
		q.want("group create w --share --topic t", 0, "warning: the group is paused")

		q.want("group pause v", 1, "pause group v: it does not exist")
		q.want("group reset c --topic t --to beginning --execute", 0)
		q.want("group pause c", 1, "pause group c: it is a consumer group")
	})
}

func TestOrderedQueueIsNotCreatedWithoutItsOrder(t *testing.T) {
	inQueueTest(t, 1, func(q queueTest) {
		q.want("group create w --share --ordered --topic t --config share.order=none", 1, "cannot have another share.order")
		q.want("group create w --share --topic t --config share.order=none", 0, "\nshare group w is ready")
		q.want("group create w --share --ordered --topic t", 1, "the group has share.order=none", "--config share.order=key`")
		q.want("group alter w --delete-config share.order", 0)
		q.want("group create w --share --ordered --topic t", 0, "warning: the group has read records without an order")
	})
}

func TestAddingPartitionsAsksIfAnOrderedQueueReadsTheTopic(t *testing.T) {
	inQueueTest(t, 1, func(q queueTest) {
		q.want("topic create u", 0)
		q.want("group create w --share --ordered --topic t", 0)
		q.want("group create v --share --topic t --topic u", 0)
		q.want("topic alter u --partitions 2", 0, "^altered topic u")

		const warning = "warning: new partitions move keys.* 1 ordered queue: w; "
		q.want("topic alter t --partitions 2", 1, warning, "pass --yes")
		declines := cmdutil.Env{In: strings.NewReader("n\n"), InTerminal: true, Prompt: new(watchedWriter)}
		q.start(declines, "topic alter t --partitions 2").want(1, warning, "nothing was changed")
		q.want("topic alter t --partitions 2 --dry-run", 0, warning)
		q.want("topic alter t --partitions 2 --yes", 0, warning, "altered topic t: 2 partitions")
	})
}
