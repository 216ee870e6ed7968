//go:build integration

package broker_test

import (
	"cmp"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/share"
)

// Acquired records are written as FIRST-LAST#DELIVERY_COUNT, so "0-4#2" is the second delivery of
// the offsets 0 to 4.

// afterReport is a time within which every leader has reported to the coordinators.
const afterReport = 35 * time.Second

func TestOpenShareSessionsContinueWithoutTheCoordinator(t *testing.T) {
	withShareCluster(t, func(t *testing.T, c *shareCluster) {
		coordinator := c.coordinator()
		leader := coordinator%3 + 1
		queue := c.create(queueTopic, [][]int32{{leader}})
		c.heartbeat("open", 0)
		c.produceValues("a")
		open := c.session("open", int(leader), queue)
		open.wantFetch("0-0#1")
		open.acknowledge(0, share.Accept)

		// A failed report drops no state.
		c.Stop(int(coordinator))
		pass(afterReport)
		c.produceValues("b")
		waiting := c.session("waiting", int(leader), queue)
		waiting.wantFetch("")
		open.wantFetch("1-1#1")
		open.acknowledge(1, share.Accept)
		c.await(c.logs[leader-1].String, "share group cannot join a partition")

		c.Restart(int(coordinator))
		c.produceValues("c")
		waiting.wantFetch("2-2#1")
	}, "offsets.topic.replication.factor=1")
}

func TestShareGroupStartsAnewAfterTheOffsetsTopicIsDeleted(t *testing.T) {
	withShareCluster(t, func(t *testing.T, c *shareCluster) {
		queue := c.create(queueTopic, [][]int32{{1, 2, 3}})
		c.produceValues("a", "b")
		c.heartbeat("m", 0)
		session := c.session("m", 1, queue)
		session.wantFetch("0-1#1")
		session.acknowledge(0, share.Accept, share.Release)

		_, err := c.admin.DeleteTopic(t.Context(), metadata.OffsetsTopic)
		c.must(err)
		c.await(c.logs[0].String, "share group removed, because its coordinator has no offset for it")
		session.wantFetch("")

		c.heartbeat("m", 0)
		session.wantFetch("0-1#1")
	})
}

func TestRemovedMemberUsesTheOldStateUntilAJoinOrAReport(t *testing.T) {
	withShareCluster(t, func(t *testing.T, c *shareCluster) {
		queue := c.create(queueTopic, [][]int32{{1, 2, 3}})
		c.produceValues("a", "b")
		c.heartbeat("removed", 0)
		removed := c.session("removed", 1, queue)
		removed.wantFetch("0-1#1")
		removed.acknowledge(0, share.Accept, share.Accept)
		c.heartbeat("removed", -1)

		reset := func(offset int64) {
			var to kadm.Offsets
			to.AddOffset(queueTopic, 0, offset, -1)
			altered, err := c.admin.AlterShareGroupOffsets(t.Context(), shareGroup, to)
			c.must(cmp.Or(err, altered.Error()))
		}

		// The node has run for a few seconds, and first reports after 30.
		reset(1)
		c.produceValues("c")
		removed.wantFetch("2-2#1")
		removed.acknowledge(2, share.Accept)
		pass(afterReport)
		removed.wantFetch("1-2#1")

		// A new session gets the records although the removed member has locked some.
		reset(0)
		c.heartbeat("new", 0)
		c.session("new", 1, queue).wantFetch("0-2#1")
	})
}

// The only replica moves, so the new one can have the state only from a snapshot.
func TestDeliveryStateSurvivesSegmentsCompactionAndAMove(t *testing.T) {
	withShareCluster(t, func(t *testing.T, c *shareCluster) {
		queue := c.create(queueTopic, [][]int32{{1}}, "cleanup.policy=compact", "segment.bytes=65536", "max.compaction.lag.ms=1000")
		c.configureGroup(useLetters, copyRecords)
		c.produce(c.kafka, kgo.KeyStringRecord("a", "accepted"), kgo.KeyStringRecord("b", "released"),
			kgo.KeyStringRecord("c", "kept"), kgo.KeyStringRecord("filler", "replaced"), kgo.KeyStringRecord("e", "accepted"))
		c.heartbeat("m", 0)
		session := c.session("m", 1, queue)
		session.wantFetch("0-4#1")
		session.acknowledge(0, share.Accept, share.Release, share.Reject, share.Reject, share.Accept)

		for range 5 {
			c.produce(c.kafka, kgo.KeyStringRecord("filler", strings.Repeat("x", 40_000)))
		}
		replica, _ := c.Broker(1).Node().Partition(queue.ID, 0)
		c.await(func() string { return fmt.Sprint("clean point ", replica.Cleaning().CleanPoint) }, "clean point 10")

		var move kadm.AlterPartitionAssignmentsReq
		move.Assign(queueTopic, 0, []int32{2})
		moved, err := c.admin.AlterPartitionAssignments(t.Context(), move)
		c.must(cmp.Or(err, moved.Error()))
		c.await(c.metrics(2), waitingFor+"2")

		c.heartbeat("next", 0)
		c.session("next", 2, queue).wantFetch("1-1#2 9-9#1")
		c.create(letterTopic, [][]int32{{3}}, takesLetters)
		c.await(c.metrics(2), waitingFor+"0")
		c.wantLetters(letterTopic, "2:kept 3:deleted")
	})
}
