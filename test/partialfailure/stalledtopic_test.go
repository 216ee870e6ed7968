//go:build integration

package partialfailure

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/testutil/faultdisk"
)

const memoryMetric = "oncemq_request_memory_bytes"

// runLargeProducers starts n producers with 600 KB records that time out after 1 s, reconnect and
// retry. stop ends them all.
func runLargeProducers(c *cluster, t topic, n int) (all []*producer, start, stop func()) {
	for i := range n {
		p := c.NewProducer(t, i%len(t.Dirs))
		p.RecordBytes, p.Timeout = 600_000, time.Second
		all = append(all, p)
	}
	var stops []func()
	start = func() {
		for _, p := range all {
			stops = append(stops, p.Run(time.Hour))
		}
	}
	return all, start, func() {
		done := make(chan struct{})
		for _, stop := range stops {
			go func() { stop(); done <- struct{}{} }()
		}
		for range stops {
			<-done
		}
	}
}

// produceUntil sends one small record after another, each of which must succeed at its first attempt,
// until done reports true.
func produceUntil(c *cluster, p *producer, what string, done func() bool) {
	c.t.Helper()
	c.Await(what, func() error {
		if err := p.Try(); err != nil && !errors.Is(err, kerr.NotLeaderForPartition) {
			c.t.Fatalf("produce to the healthy topic: %v", err)
		}
		if !done() {
			return fmt.Errorf("%v bytes are reserved", c.Metric(0, memoryMetric))
		}
		return nil
	})
}

// With min.insync.replicas=3 and a frozen follower, retries of twice the produce budget hold
// nothing, and another topic is served throughout.
func TestRetriesToOneTopicDoNotStopOthers(t *testing.T) {
	const leader, follower = 0, 2
	c := startCluster(t)
	strict, healthy := c.CreateTopic("strict", 1, leader, "min.insync.replicas=3"), c.CreateTopic("healthy", 1, leader)
	small := c.NewProducer(healthy, 0)
	small.RecordBytes, small.Timeout = 32, 10*time.Second
	small.Produce(1)
	all, start, stop := runLargeProducers(c, strict, 16)
	for _, p := range all {
		p.Produce(1) // connects, so that the next batch arrives before the ISR shrinks
	}
	c.Must(c.Node(follower).Pause())
	start()
	produceUntil(c, small, "enough timeouts to fill the produce budget", func() bool {
		return c.Metric(leader, "oncemq_batches_total", `cause="timed_out"`) >= 160
	})
	stop()
	c.AwaitMetric(leader, 0, memoryMetric)
	c.AwaitMetric(leader, 0, "oncemq_produce_requests_waiting")
	c.Must(c.Node(follower).Resume())
	for _, p := range all {
		p.Produce(1)
	}
	all[0].Verify()
	small.Verify()
}

// A topic whose partitions cannot commit on any node takes half of the memory for accepted batches.
// Its other batches are rejected, and stored once when it recovers.
func TestTopicThatCannotCommitTakesOnlyItsAllowance(t *testing.T) {
	const leader, limit = 0, 8 << 20
	c := startCluster(t, fmt.Sprint("queued.max.request.bytes=", 2*limit))
	stalled, healthy := c.CreateTopic("stalled", 2, leader), c.CreateTopic("healthy", 1, leader)
	small := c.NewProducer(healthy, 0)
	small.Timeout = 10 * time.Second
	small.Produce(1) // connects before the load begins
	all, start, stop := runLargeProducers(c, stalled, 24)
	var faults []diskFault
	for _, node := range others(leader) {
		for _, dir := range stalled.Dirs {
			faults = append(faults, c.Inject(node, faultdisk.Rule{Ops: []faultdisk.Op{faultdisk.Sync}, Path: dir, Hang: true}))
		}
	}
	start()
	produceUntil(c, small, "rejections at the allowance", func() bool {
		return c.Metric(leader, "oncemq_batches_total", `cause="share_full"`) >= 50
	})
	stop()
	c.AwaitLog(leader, "allowance of produce memory")
	c.AwaitMetric(leader, 0, memoryMetric, `budget="produce"`)
	if held := c.Metric(leader, memoryMetric); held == 0 || held > limit/2+601_000 {
		t.Errorf("%v bytes are reserved, want at most half of %d and one batch", held, limit)
	}
	for _, f := range faults {
		f.End()
	}
	for _, p := range all {
		p.Produce(1)
	}
	c.AwaitMetric(leader, 0, memoryMetric)
	for _, p := range append(all[:2:2], small) {
		p.Verify()
	}
}
