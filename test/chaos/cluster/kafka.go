package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/testutil/apachekafka"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
	"github.com/oncemq/oncemq/test/internal/harness"
	"github.com/oncemq/oncemq/test/internal/rawproducer"
)

const (
	// kafkaSettleTimeout replaces defaultSettleTimeout, because a JVM starts slowly on a busy
	// machine.
	kafkaSettleTimeout = 3 * time.Minute
)

// errKcatRecordFailed ends a kcat process whose reports can no longer be matched to records.
var errKcatRecordFailed = errors.New("kcat failed a record")

// startKafka downloads and starts Apache Kafka. It uses the defaults except for the replication
// factors, min.insync.replicas (needed for any durability guarantee) and log.retention.ms (the raw
// producers' timestamps are 0).
func (c *chaosTest) startKafka(ctx context.Context, dir string) error {
	lib, err := apachekafka.Download(ctx, filepath.Join(dir, "jars"))
	if err != nil {
		return err
	}
	cluster, err := apachekafka.Start(ctx, apachekafka.Config{
		Lib: lib, Dir: c.Data, Nodes: c.cfg.nodes, Links: c.cfg.nodes > 1,
		Set: []string{fmt.Sprintf("min.insync.replicas=%d", min(2, c.cfg.nodes)), "log.retention.ms=-1"},
	})
	if err != nil {
		return err
	}
	if c.nodes = (kafkaNodes{cluster}); cluster.Links != nil {
		c.links = cluster.Links
	}
	return nil
}

// controller returns the active controller, or noNode. Apache Kafka's metadata names an arbitrary
// node, so it is asked for its quorum leader instead.
func (c *chaosTest) controller() int {
	if !c.cfg.kafka {
		return c.routes.controller()
	}
	for node := range c.nodes.Nodes() {
		if leader, err := c.quorumLeader(node); err == nil && leader >= 0 && leader < c.nodes.Nodes() {
			return leader
		}
	}
	return noNode
}

// quorumLeader asks an Apache Kafka node for the leader of the controller quorum.
func (c *chaosTest) quorumLeader(node int) (int, error) {
	conn, err := rawclient.Dial(c.nodes.Addr(node), rawclient.Options{Timeout: pollTimeout})
	if err != nil {
		return noNode, err
	}
	defer conn.Close()
	req := kmsg.NewPtrDescribeQuorumRequest()
	topic := kmsg.NewDescribeQuorumRequestTopic()
	topic.Topic = "__cluster_metadata"
	topic.Partitions = append(topic.Partitions, kmsg.NewDescribeQuorumRequestTopicPartition())
	req.Topics = append(req.Topics, topic)
	resp, err := rawclient.Roundtrip[*kmsg.DescribeQuorumResponse](conn, req)
	if err != nil {
		return noNode, err
	}
	if err := kerr.ErrorForCode(resp.ErrorCode); err != nil {
		return noNode, err
	}
	if len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1 {
		return noNode, errors.New("response has no leader")
	}
	return int(resp.Topics[0].Partitions[0].LeaderID) - 1, nil // broker IDs start at 1
}

// rejection classifies a rejected valid batch by its error code and what was known about it.
type rejection struct {
	code  int16
	class string
}

// What was known about a rejected batch.
const (
	ackedRetry   = "retries of acknowledged batches"
	unackedRetry = "retries of batches with an unknown outcome"
	firstAttempt = "first attempts"
	probeBatch   = "probe batches"
)

// rejections counts rejections by class.
type rejections map[rejection]int

// String returns one line per class.
func (r rejections) String() string {
	var lines []string
	for what, times := range r {
		name := "unknown code"
		if e, ok := kerr.ErrorForCode(what.code).(*kerr.Error); ok {
			name = e.Message
		}
		lines = append(lines, fmt.Sprintf("%s rejected with %d (%s): %d\n", what.class, what.code, name, times))
	}
	slices.SortFunc(lines, func(a, b string) int { return cmp.Compare(a, b) })
	return strings.Join(lines, "")
}

// countRejection counts a rejection and reports whether a client would retry the batch.
func (c *chaosTest) countRejection(code int16, class string) (retry bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.rejections[rejection{code, class}]++
	return kerr.IsRetriable(kerr.ErrorForCode(code))
}

// rejectedByKafka counts an error code that would be a violation for OnceMQ, and reports whether a
// client would retry the batch.
func (c *chaosTest) rejectedByKafka(b *rawproducer.Batch, code int16) (retry bool) {
	class := firstAttempt
	switch {
	case b.Acked():
		class = ackedRetry
	case b.Attempts > 1:
		class = unackedRetry
	}
	return c.countRejection(code, class)
}

// rejectedByKafka counts the rejection of a probe batch.
func (p *probe) rejectedByKafka(code int16) {
	if !p.c.countRejection(code, probeBatch) {
		p.fatal.Store(true)
	}
}

// reset continues the probe under a new name and producer ID.
func (p *probe) reset(ctx context.Context) {
	p.id, p.next = -1, 0
	p.name += rawproducer.NameStep
	p.initProducerID(ctx)
}

// reset replaces a failed client and reports whether that succeeded.
func (f *franz) reset() bool {
	f.name += rawproducer.NameStep
	producer, err := f.newProducer()
	if err != nil {
		f.c.Violate("%v", err)
		return false
	}
	f.producer.Close()
	f.producer = producer
	return true
}

// runKafka runs the load and prints the report. If the run ends early, it prints the results so far
// and returns an error.
func (c *chaosTest) runKafka(ctx context.Context) error {
	err := c.load(ctx)
	if ctx.Err() != nil {
		return err
	}
	if errors.Is(err, harness.ErrViolated) { // from settle
		err = fmt.Errorf("cluster did not recover within %v: %s", c.settleTimeout, c.routes.why())
	}
	if missing := c.missing(); err == nil && missing != "" {
		err = fmt.Errorf("inconclusive: fault %s never took effect", missing)
	}
	return errors.Join(err, c.verify(ctx))
}

// kafkaReport prints the results for Apache Kafka. No result is an error.
func (c *chaosTest) kafkaReport() error {
	c.report("the replicas on disk were not compared")
	fmt.Fprintln(c.Out, c.Check())
	c.mu.Lock()
	defer c.mu.Unlock()
	fmt.Fprint(c.Out, c.rejections)
	for _, f := range c.Findings() {
		fmt.Fprintf(c.Out, "%d occurrences of what would be a violation for OnceMQ, first: %s\n", f.Count, f.First)
	}
	if c.failures != nil {
		fmt.Fprintf(c.Out, "what would be failures for OnceMQ:\n%v\n", c.failures)
	}
	fmt.Fprintln(c.Out, "measurement only; skipped: the data directory check, the byte-for-byte replica comparison "+
		"and the outage limits")
	return nil
}
