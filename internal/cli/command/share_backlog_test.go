//go:build integration

package command

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
)

func TestDescribeShowsDelayedRecords(t *testing.T) {
	inQueueTest(t, 1, func(q queueTest) {
		q.newQueue(3)
		q.want("group alter w --config share.retry.backoff.ms=60000", 0)

		member := q.member(2)
		member.MarkAcks(kgo.AckRelease, member.PollFetches(q.Context()).Records()...)
		member.Close()
		q.want("group describe w", 0, `LOCKED +WAITING DEAD LETTERS +DELAYED\nt +0 +0 +3 +3 +0 +0 +[23]\n`)
		q.want("group describe w --json", 0, `"waiting_dead_letters":0,"delayed":[23],`, `\],"delayed":[23],`)
	})
}

// The delay is longer than the time after which the command reports a stall.
func TestWorkerWaitsForDelayedRecordsBeforeItEnds(t *testing.T) {
	inQueueTest(t, 1, func(q queueTest) {
		q.newQueue(1)
		q.want("group alter w --config share.retry.backoff.ms=90000", 0)

		member := q.member(1)
		member.MarkAcks(kgo.AckRelease, member.PollFetches(q.Context()).Records()...)
		member.Close()
		q.want("consume t --share-group w -e -f delivery=%D", 0, "waiting for records that share.retry.backoff.ms delays\n", "delivery=2")
	})
}

// The group has an offset in partition 0, none in partition 1, and is older than partition 2.
func TestDescribeCountsPartitionsInWhichTheGroupHasNotStarted(t *testing.T) {
	inQueueTest(t, 2, func(q queueTest) {
		q.want("group alter w --config share.auto.offset.reset=earliest", 0)
		q.want("group reset w --share --topic t:0 --to beginning --execute", 0)
		q.want("topic alter t --partitions 3", 0)
		q.send(0, "a")
		q.send(1, "b", "c")
		q.send(2, "d", "e", "f")

		q.want("group describe w", 0, `lag 6\n`, `t +0 +0 +1 +1 `, `t +1 +- +2 +2 `, `t +2 +0 +3 +3 `)
	})
}
