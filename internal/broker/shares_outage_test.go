//go:build integration

package broker_test

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/kafka/share"
)

const fromEarliest = "share.auto.offset.reset=earliest"

func numbered(prefix string, n int) (values []string) {
	for i := range n {
		values = append(values, fmt.Sprint(prefix, i))
	}
	return values
}

// More records fail than a partition has locks.
func TestHealthyRecordsFlowPastDelayedOnes(t *testing.T) {
	withShareCluster(t, func(t *testing.T, c *shareCluster) {
		c.configureGroup(fromEarliest, "share.retry.backoff.ms=60000")
		c.create(queueTopic, [][]int32{{1, 2, 3}})
		c.produceValues(numbered("failing", 2500)...)
		c.produceValues(numbered("healthy", 100)...)

		healthy := 0
		c.work(20*time.Second, func(value string) kgo.AckStatus {
			if strings.HasPrefix(value, "failing") {
				return kgo.AckRelease
			}
			healthy++
			return kgo.AckAccept
		})
		if delayed := c.series("delayed_records", shareGroup); healthy != 100 || delayed != "0=2500" {
			t.Errorf("%d healthy records have passed %s delayed ones, want 100 and 0=2500", healthy, delayed)
		}
	})
}

// The leader goes 20 s into a delay of 30 s, which jitter extends by up to 6 s.
func TestDelaysOutlastTheirLeaderAndAreSpread(t *testing.T) {
	for name, replicas := range map[string][]int32{"restart": {1}, "failover": {1, 2, 3}} {
		t.Run(name, func(t *testing.T) {
			withShareCluster(t, func(t *testing.T, c *shareCluster) {
				c.configureGroup(fromEarliest, "share.retry.backoff.ms=30000")
				queue := c.create(queueTopic, [][]int32{replicas})
				c.produceValues(numbered("r", 50)...)
				c.heartbeat("m", 0)
				session := c.session("m", 1, queue)
				session.wantFetch("0-49#1")
				session.acknowledge(0, slices.Repeat([]share.AckType{share.Release}, 50)...)
				released := time.Now()

				pass(20 * time.Second)
				if c.Stop(1); len(replicas) == 1 {
					c.Restart(1)
				}

				delays := map[string]time.Duration{}
				c.work(40*time.Second, func(value string) kgo.AckStatus {
					delays[value] = time.Since(released)
					return kgo.AckAccept
				})
				if len(delays) != 50 {
					t.Fatalf("%d records have returned, want 50", len(delays))
				}

				sorted := slices.Sorted(maps.Values(delays))
				if first, last := sorted[0], sorted[49]; first < 30*time.Second || last > 37*time.Second || last-first < 3*time.Second {
					t.Errorf("delays = %v to %v, want them spread from 30 s to 36 s", first, last)
				}
			})
		})
	}
}

func TestUnfinishedRecordsThatCompactionRemovesAreCounted(t *testing.T) {
	withShareCluster(t, func(t *testing.T, c *shareCluster) {
		c.configureGroup(fromEarliest)
		queue := c.create(queueTopic, [][]int32{{1}}, "cleanup.policy=compact", "max.compaction.lag.ms=1000")
		c.produce(c.kafka, kgo.KeyStringRecord("a", "accepted"), kgo.KeyStringRecord("b", "released"))
		c.heartbeat("m", 0)
		session := c.session("m", 1, queue)
		session.wantFetch("0-1#1")
		session.acknowledge(0, share.Accept, share.Release)

		c.produce(c.kafka, kgo.KeyStringRecord("c", "never delivered"))
		c.produce(c.kafka, kgo.KeyStringRecord("a", "new"), kgo.KeyStringRecord("b", "new"), kgo.KeyStringRecord("c", "new"))
		replica, _ := c.Broker(1).Node().Partition(queue.ID, 0)
		c.await(func() string { return fmt.Sprint("clean point ", replica.Cleaning().CleanPoint) }, "clean point 6")

		c.heartbeat("next", 0)
		c.session("next", 1, queue).wantFetch("3-5#1")
		c.await(c.metrics(1), `oncemq_share_group_records_total{group="billing",outcome="deleted"} 2`+"\n")
	})
}
