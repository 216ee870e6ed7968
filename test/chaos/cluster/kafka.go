package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/testutil/apachekafka"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
	"github.com/oncemq/oncemq/test/chaos/internal/chaos"
	"github.com/oncemq/oncemq/test/internal/harness"
	"github.com/oncemq/oncemq/test/internal/rawproducer"
)

// kafkaTimeout replaces the run's timeout, because a JVM starts slowly on a busy machine.
const kafkaTimeout = 3 * time.Minute

// kafkaNodes is an Apache Kafka cluster.
type kafkaNodes struct{ *apachekafka.Cluster }

// Process implements chaos.Cluster.
func (k kafkaNodes) Process(node int) chaos.Process { return kafkaProcess{k.Node(node)} }

type kafkaProcess struct{ *apachekafka.Process }

// Stop implements chaos.Process.
func (p kafkaProcess) Stop(ctx context.Context) error {
	status, err := p.Terminate(ctx)
	if err == nil && status != apachekafka.TerminatedStatus {
		err = fmt.Errorf("exit code %d after SIGTERM:\n%s", status, p.Output())
	}
	return err
}

// startKafka downloads and starts Apache Kafka. It uses the defaults except for the replication
// factors, min.insync.replicas (needed for any durability guarantee) and log.retention.ms (the raw
// producers' timestamps are 0).
func (c *chaosTest) startKafka(ctx context.Context) error {
	lib, err := apachekafka.Download(ctx, c.Path("jars"))
	if err != nil {
		return err
	}
	cluster, err := apachekafka.Start(ctx, apachekafka.Config{
		Lib: lib, Dir: c.Path("kafka"), Nodes: c.cfg.nodes, Links: c.cfg.nodes > 1,
		Set: []string{fmt.Sprintf("min.insync.replicas=%d", min(2, c.cfg.nodes)), "log.retention.ms=-1"},
	})
	if err != nil {
		return err
	}
	c.CloseAtEnd(cluster.Close)
	if c.nodes = (kafkaNodes{cluster}); cluster.Links != nil {
		c.links = cluster.Links
	}
	return c.AwaitReady(ctx, cluster)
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

// measureKafka is runFaults for Apache Kafka. If the run ends early, its error counts as a violation,
// so that the results so far are printed.
func (c *chaosTest) measureKafka(ctx context.Context) error {
	err := c.runFaults(ctx)
	if missing := c.faults.Missing(); err == nil && len(missing) > 0 {
		err = fmt.Errorf("inconclusive: faults %v never took effect", missing)
	}
	if err == nil || ctx.Err() != nil {
		return err
	}
	return errors.Join(harness.ErrViolated, err)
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
	if failures := c.TakeFailures(); failures != nil {
		fmt.Fprintf(c.Out, "what would be failures for OnceMQ:\n%v\n", failures)
	}
	fmt.Fprintln(c.Out, "measurement only; skipped: the data directory check, the byte-for-byte replica comparison "+
		"and the outage limits")
	return nil
}
