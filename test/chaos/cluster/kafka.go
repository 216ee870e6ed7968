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
	"github.com/oncemq/oncemq/internal/verify/rawclient"
	"github.com/oncemq/oncemq/test/internal/harness"
	"github.com/oncemq/oncemq/test/internal/rawproducer"
)

const (
	// kafkaPatience takes the place of patience: a JVM starts slowly on a machine that has much to do.
	kafkaSettleTimeout = 3 * time.Minute
)

// errKcatGaveUp ends a run of kcat that does not say any more which record is meant.
var errKcatGaveUp = errors.New("kcat gave up a record")

// startKafka collects and starts nodes of Apache Kafka. Their settings are its defaults, but for the replication factors, for
// min.insync.replicas, without which it would promise nothing, and for log.retention.ms: the batches of the producers of our
// own say that they are of 1970.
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

// controller is the node that leads the controllers, or nobody. Apache Kafka names any node in its metadata, so that it is
// asked for the leader of its quorum.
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

// quorumLeader asks one node of Apache Kafka which node leads the controllers.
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
		return noNode, errors.New("the answer has no leader")
	}
	return int(resp.Topics[0].Partitions[0].LeaderID) - 1, nil // ids count from 1
}

// refusal is a batch that was right and was refused: with which code, and what was known of it.
type rejection struct {
	code  int16
	known string
}

// What was known of a batch that was refused.
const (
	knownStored  = "valid retries of batches whose success had been answered"
	knownSent    = "valid retries of batches with an unknown outcome"
	knownNothing = "batches that were sent for the first time"
	knownProbe   = "batches of probes"
)

// refusals counts them.
type rejections map[rejection]int

// String is one line for each code and kind.
func (r rejections) String() string {
	var lines []string
	for what, times := range r {
		name := "an unknown code"
		if e, ok := kerr.ErrorForCode(what.code).(*kerr.Error); ok {
			name = e.Message
		}
		lines = append(lines, fmt.Sprintf("%s answered %d (%s): %d\n", what.known, what.code, name, times))
	}
	slices.SortFunc(lines, func(a, b string) int { return cmp.Compare(a, b) })
	return strings.Join(lines, "")
}

// refuse counts one. It reports whether the same batch may be sent again, as a client would.
func (c *chaosTest) countRejection(code int16, known string) (again bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.rejections[rejection{code, known}]++
	return kerr.IsRetriable(kerr.ErrorForCode(code))
}

// rejectedByKafka counts an error code that would be a violation for OnceMQ, and reports whether a
// client would retry the batch.
func (c *chaosTest) rejectedByKafka(b *rawproducer.Batch, code int16) (retry bool) {
	known := knownNothing
	switch {
	case b.Acked():
		known = knownStored
	case b.Attempts > 1:
		known = knownSent
	}
	return c.countRejection(code, known)
}

// refusedByKafka counts an answer to a probe, as that of a producer.
func (p *probe) rejectedByKafka(code int16) {
	if !p.c.countRejection(code, knownProbe) {
		p.fatal.Store(true)
	}
}

// beginAnew makes a probe another producer.
func (p *probe) reset(ctx context.Context) {
	p.id, p.next = -1, 0
	p.name += rawproducer.NameStep
	p.initProducerID(ctx)
}

// beginAnew replaces a client that has given up, and reports whether it could.
func (f *franz) reset() bool {
	client, err := newFranzClient(f.c)
	if err != nil {
		f.c.Violate("%v", err)
		return false
	}
	f.client.Close()
	f.client = client
	f.gaveUp.Store(false)
	f.name += rawproducer.NameStep
	clear(f.numbers)
	return true
}

// playKafka runs load and report. What could not be measured is an error, and what was measured until then is printed.
func (c *chaosTest) runKafka(ctx context.Context) error {
	err := c.load(ctx)
	if ctx.Err() != nil {
		return err
	}
	if errors.Is(err, harness.ErrViolated) { // of settle
		err = fmt.Errorf("the cluster did not become whole in %v: %s", c.settleTimeout, c.routes.why())
	}
	return errors.Join(err, c.verify(ctx))
}

// kafkaReport prints what was measured of Apache Kafka. Nothing of it is an error: what could not be measured was one before.
func (c *chaosTest) kafkaReport() error {
	c.report("the replicas on disk were not compared")
	fmt.Fprintln(c.Out, c.Check())
	c.mu.Lock()
	defer c.mu.Unlock()
	fmt.Fprint(c.Out, c.rejections)
	for _, f := range c.Findings() {
		fmt.Fprintf(c.Out, "%d times what would be a violation of OnceMQ, first: %s\n", f.Count, f.First)
	}
	fmt.Fprintln(c.Out, "measured, not judged: left out are the check of the data directories, the comparison of the replicas byte for byte, "+
		"and the bounds on how long a partition is away")
	return nil
}
