//go:build integration

package broker_test

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/share"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
)

func acceptAll(string) kgo.AckStatus { return kgo.AckAccept }

func (c *shareCluster) deleteQueue() {
	c.t.Helper()
	_, err := c.admin.DeleteTopic(c.t.Context(), queueTopic)
	c.must(err)
}

// produceTo writes records to a partition with a new client, which knows no earlier topic.
func (c *shareCluster) produceTo(partition int32, values ...string) {
	c.t.Helper()
	client := c.client()
	defer client.Close()

	var records []*kgo.Record
	for _, value := range values {
		records = append(records, &kgo.Record{Partition: partition, Value: []byte(value)})
	}
	c.produce(client, records...)
}

// setStart sets a group's start offset in the first partitions of the queue.
func (c *shareCluster) setStart(group string, offsets ...int64) {
	c.t.Helper()
	var to kadm.Offsets
	for partition, offset := range offsets {
		to.AddOffset(queueTopic, int32(partition), offset, -1)
	}
	altered, err := c.admin.AlterShareGroupOffsets(c.t.Context(), group, to)
	c.must(cmp.Or(err, altered.Error()))
}

// series returns a group's values of a metric on all nodes, each as PARTITION=VALUE.
func (c *shareCluster) series(metric, group string) string {
	pattern := regexp.MustCompile(`oncemq_share_group_` + metric + `\{group="` + group + `",partition="(\d+)",topic="payments"\} (\S+)`)
	var values []string
	for node := 1; node <= 3; node++ {
		for _, m := range pattern.FindAllStringSubmatch(c.metrics(node)(), -1) {
			values = append(values, m[1]+"="+m[2])
		}
	}
	slices.Sort(values)
	return strings.Join(values, " ")
}

// wantLag compares a group's lag in the metrics and in DescribeShareGroupOffsets.
func (c *shareCluster) wantLag(group, want string) {
	c.t.Helper()
	req := kmsg.DescribeShareGroupOffsetsRequest{Groups: []kmsg.DescribeShareGroupOffsetsRequestGroup{{GroupID: group}}}
	resp, err := req.RequestWith(c.t.Context(), c.kafka)
	c.must(err)

	var described []string
	for _, topic := range resp.Groups[0].Topics {
		for _, p := range topic.Partitions {
			described = append(described, fmt.Sprintf("%d=%d", p.Partition, p.Lag))
		}
	}
	if scraped := c.series("lag", group); scraped != want || strings.Join(described, " ") != want {
		c.t.Errorf("lag of %s = %q in the metrics and %q in the description, want %q", group, scraped, described, want)
	}
}

func TestSubscribedWorkerGetsTheFirstRecordsOfANewTopic(t *testing.T) {
	withShareCluster(t, func(t *testing.T, c *shareCluster) {
		c.configureGroup("share.auto.offset.reset=latest")
		c.heartbeat("m", 0)

		// The topic is created and then recreated, each time with a record before the worker's first fetch.
		for range 2 {
			queue := c.create(queueTopic, [][]int32{{1, 2, 3}})
			c.produceTo(0, "first")
			c.session("m", 1, queue).wantFetch("0-0#1")
			c.deleteQueue()
		}
	})
}

func TestGroupWithoutWorkersFollowsARecreatedTopic(t *testing.T) {
	withShareCluster(t, func(t *testing.T, c *shareCluster) {
		c.configureGroup("share.auto.offset.reset=latest")
		c.create(queueTopic, [][]int32{{1, 2, 3}})
		c.produceTo(0, "old")
		if got := c.work(10*time.Second, acceptAll); len(got) > 0 {
			t.Errorf("a new group got %v, want no old record", got)
		}

		// The coordinator deletes the old positions, and then another one takes over.
		c.deleteQueue()
		pass(3 * time.Second)
		c.Restart(int(c.coordinator()))
		c.create(queueTopic, [][]int32{{1, 2, 3}, {2, 3, 1}})
		c.produceTo(0, "a", "b")
		c.produceTo(1, "c")

		c.wantLag(shareGroup, "0=2 1=1")
		if got, want := c.work(10*time.Second, acceptAll), map[string]int{"a": 1, "b": 1, "c": 1}; !maps.Equal(got, want) {
			t.Errorf("deliveries = %v, want %v", got, want)
		}
	}, "offsets.retention.check.interval.ms=1000")
}

func TestBacklogIsVisibleWithoutWorkers(t *testing.T) {
	withShareCluster(t, func(t *testing.T, c *shareCluster) {
		c.configureGroup("share.auto.offset.reset=latest", "share.retry.backoff.ms=60000")
		c.create(queueTopic, [][]int32{{1, 2, 3}, {2, 3, 1}})
		c.setStart(shareGroup, 0, 0)
		c.produceTo(0, "a", "b", "c")
		c.wantLag(shareGroup, "0=3 1=0")

		pass(10 * time.Second)
		if got := c.series("oldest_unfinished_age_seconds", shareGroup); got != "0=10 1=0" {
			t.Errorf("ages = %q, want 10 s in the partition that has a backlog", got)
		}

		c.work(5*time.Second, func(value string) kgo.AckStatus {
			return map[bool]kgo.AckStatus{true: kgo.AckRelease, false: kgo.AckAccept}[value == "c"]
		})
		c.wantLag(shareGroup, "0=1 1=0")
		if got := c.series("delayed_records", shareGroup); got != "0=1 1=0" {
			t.Errorf("delayed records = %q, want the released one", got)
		}

		c.setStart(shareGroup, 1)
		added, err := c.admin.CreatePartitions(t.Context(), 1, queueTopic)
		c.must(cmp.Or(err, added.Error()))
		c.produceTo(2, "d")
		c.wantLag(shareGroup, "0=2 1=0 2=1")

		c.Restart(1)
		pass(5 * time.Second)
		c.wantLag(shareGroup, "0=2 1=0 2=1")
	})
}

// visit has a group without members fetch partition 0 of the queue from node 1, and accept what it
// gets if accepts is set. It returns the offsets as FIRST-LAST, or the error message.
func (c *shareCluster) visit(group string, topic [16]byte, accepts bool) string {
	conn := kafkatest.NewClient(c.t, c.connect(1))
	defer conn.Close()

	req := kmsg.NewPtrShareFetchRequest()
	req.Version, req.GroupID, req.MemberID = 2, &group, new("m")
	req.MaxWaitMillis, req.MinBytes, req.MaxRecords, req.BatchSize = 2000, 1, 500, 500
	req.Topics = []kmsg.ShareFetchRequestTopic{{TopicID: topic, Partitions: make([]kmsg.ShareFetchRequestTopicPartition, 1)}}
	p := kafkatest.Ask[*kmsg.ShareFetchResponse](conn, req).Topics[0].Partitions[0]
	if len(p.AcquiredRecords) == 0 {
		return *cmp.Or(p.ErrorMessage, new(""))
	}

	r := p.AcquiredRecords[0]
	if accepts {
		acks := []kmsg.ShareAcknowledgeRequestTopicPartitionAcknowledgementBatch{{
			FirstOffset: r.FirstOffset, LastOffset: r.LastOffset, AcknowledgeTypes: []int8{int8(share.Accept)},
		}}
		kafkatest.Ask[*kmsg.ShareAcknowledgeResponse](conn, &kmsg.ShareAcknowledgeRequest{
			Version: 2, GroupID: &group, MemberID: req.MemberID, ShareSessionEpoch: 1,
			Topics: []kmsg.ShareAcknowledgeRequestTopic{{
				TopicID: topic, Partitions: []kmsg.ShareAcknowledgeRequestTopicPartition{{AcknowledgementBatches: acks}},
			}},
		})
	}
	return fmt.Sprintf("%d-%d", r.FirstOffset, r.LastOffset)
}

func TestAbandonedGroupGivesWayAndResumes(t *testing.T) {
	withShareCluster(t, func(t *testing.T, c *shareCluster) {
		queue := c.create(queueTopic, [][]int32{{1, 2, 3}})
		c.produceValues("a", "b")
		wantVisit := func(group string, accepts bool, want string) {
			t.Helper()
			if got := c.visit(group, queue.ID, accepts); !strings.Contains(got, want) {
				t.Fatalf("group %s got %q, want %q", group, got, want)
			}
		}

		// Only the first group finishes its records. It has not reported that when the partition is full.
		for i := range share.GroupsPerPartition {
			c.setStart(strconv.Itoa(i), 0)
			wantVisit(strconv.Itoa(i), i == 0, "0-1")
		}
		c.setStart("new", 0)
		wantVisit("new", false, "0-1")

		c.produceValues("c")
		c.produceValues("d")
		c.wantLag("0", "0=2")
		c.setStart("rejected", 0)
		wantVisit("rejected", true, "oncemq group delete")
		c.await(c.logs[0].String, `limit="share groups of a partition" claimant=User:ANONYMOUS largest_holder=User:ANONYMOUS held=100`)

		// The first group resumes under another leadership, although the partition is still full, and after a trim has
		// taken a record of its backlog.
		var before kadm.Offsets
		before.AddOffset(queueTopic, 0, 3, -1)
		trimmed, err := c.admin.DeleteRecords(t.Context(), before)
		c.must(cmp.Or(err, trimmed.Error()))
		c.Restart(1)
		_, err = c.admin.ElectLeaders(t.Context(), kadm.ElectPreferredReplica, nil)
		c.must(err)

		c.await(func() string { return c.visit("0", queue.ID, true) }, "3-3")
		c.await(c.metrics(1), `oncemq_share_group_records_total{group="0",outcome="deleted"} 1`+"\n")
	})
}
