//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/apachekafka"
	"github.com/oncemq/oncemq/internal/testutil/testcert"
)

// flushEachAppend is the topic config with which Kafka fsyncs before it acknowledges.
var flushEachAppend = map[string]string{"flush.messages": "1"}

// pair is a cluster of OnceMQ and one of Apache Kafka, with the same number of nodes.
type pair struct {
	oncemq   *nodes // nil until a row needs it
	kafka    *apachekafka.Cluster
	kafkaDir string
	kafkaCA  *testcert.CA // nil for plaintext
	topics   int          // the number of topics so far, which makes their names unique
	// These are set once the rows of the loads, or those of share groups, have warmed it up.
	loadsAreWarm, groupsAreWarm bool
}

// startPair returns the session's pair with count nodes of each broker.
func (s *session) startPair(ctx context.Context, count int) (*pair, error) {
	p, err := s.startPairKafka(ctx, count, false)
	if err == nil && p.oncemq == nil {
		p.oncemq, err = s.startNodes(ctx, clusterOf(count))
	}
	return p, err
}

// startPairKafka returns the session's pair, which may lack OnceMQ. Unless that has count nodes and
// the wanted use of TLS, it starts another.
func (s *session) startPairKafka(ctx context.Context, count int, isTLS bool) (_ *pair, err error) {
	if s.pair != nil && s.pair.kafka.Nodes() == count && (s.pair.kafkaCA != nil) == isTLS {
		return s.pair, nil
	}
	if err := s.stopPair(); err != nil {
		return nil, err
	}
	p := &pair{kafkaDir: filepath.Join(s.dir, "kafka")}
	s.pair = p // measure stops it after an error
	if isTLS {
		p.kafkaCA = testcert.NewCA()
	}

	// Without the settings, the data of deleted topics would stay for a minute, and be written to
	// disk during later runs.
	set := []string{"log.segment.delete.delay.ms=100", "log.initial.task.delay.ms=100"}
	if p.kafka, err = s.startKafka(ctx, apachekafka.Config{Dir: p.kafkaDir, Nodes: count, Set: set, CA: p.kafkaCA}); err != nil {
		return nil, err
	}
	return p, nil
}

// startKafka starts nodes with the heap of Kafka's start script, and waits until they are ready.
func (s *session) startKafka(ctx context.Context, cfg apachekafka.Config) (*apachekafka.Cluster, error) {
	lib, err := apachekafka.Download(ctx, filepath.Join(s.dir, "jars"))
	if err != nil {
		return nil, err
	}
	s.kafkaJars = lib
	cfg.Lib, cfg.Heap = lib, "1g"
	c, err := apachekafka.Start(ctx, cfg)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	if _, err := c.AwaitReady(ctx); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
}

// withKafkaNodes calls f with new nodes of Kafka, and then removes their directory.
func (s *session) withKafkaNodes(ctx context.Context, count int, set []string, f func(endpoint) error) error {
	dir := filepath.Join(s.dir, "kafka")
	c, err := s.startKafka(ctx, apachekafka.Config{Dir: dir, Nodes: count, Set: set})
	if err == nil {
		err = errors.Join(f(endpointOf(c)), c.Close())
	}
	return errors.Join(err, os.RemoveAll(dir))
}

// startWarmKafka is startPairKafka for a Kafka that has run each kind of load. Three JVMs that
// share the CPUs take five times as long as one to compile their code.
func (s *session) startWarmKafka(ctx context.Context, count int, isTLS bool) (*pair, error) {
	p, err := s.startPairKafka(ctx, count, isTLS)
	if err != nil || p.loadsAreWarm {
		return p, err
	}
	fmt.Fprintln(s.out, "  warming up Apache Kafka")

	fewerPartitions := spreadLoad
	fewerPartitions.partitions = 100 // the same code, in less time to create and delete the topic
	loads := []load{wideLoad, bulkLoad.consumed(), manyLoad, fewerPartitions, lightLoad}
	each := s.cfg.warmup
	if count == 1 {
		// The first flush would make the JIT discard the append path that it has compiled.
		each /= time.Duration(len(loads) + 1)
		err = p.warmUpWith(ctx, manyLoad, flushEachAppend, each)
	}
	for i := 0; i < len(loads) && err == nil; i++ {
		err = p.warmUpWith(ctx, loads[i], nil, each)
	}
	if err != nil {
		return nil, fmt.Errorf("warm up: %w", err)
	}
	p.loadsAreWarm = true
	return p, nil
}

// warmUpWith sends a load to topics of Kafka. Each is deleted after a few seconds, since a minute
// flat out would fill the disk.
func (p *pair) warmUpWith(ctx context.Context, l load, configs map[string]string, duration time.Duration) error {
	perTopic := duration
	if l.rate == 0 {
		perTopic = 10 * time.Second
	}
	for ; duration > 0; duration -= perTopic {
		t := &pairTopic{pair: p, endpoint: p.kafkaEndpoint(), configs: configs, warming: true}
		err := t.create(ctx, l.partitions)
		if err == nil {
			_, err = measureOnce(ctx, l.config(t.endpoint, t.name, 0, min(duration, perTopic)))
		}
		if err := errors.Join(err, t.delete(ctx)); err != nil {
			return err
		}
	}
	return nil
}

func (s *session) stopPair() error {
	p := s.pair
	if p == nil {
		return nil
	}
	s.pair = nil
	var errs []error
	if p.oncemq != nil {
		errs = append(errs, p.oncemq.remove())
	}
	if p.kafka != nil {
		errs = append(errs, p.kafka.Close())
	}
	return errors.Join(append(errs, os.RemoveAll(p.kafkaDir))...)
}

func (p *pair) kafkaEndpoint() endpoint {
	e := endpointOf(p.kafka)
	e.tls = clientTLS(p.kafkaCA)
	return e
}

func endpointOf(c *apachekafka.Cluster) endpoint {
	e := endpoint{addrs: c.Addrs()}
	for i := range c.Nodes() {
		e.pids = append(e.pids, c.Node(i).PID())
	}
	return e
}

// pairTopic is a topic on one cluster of the pair. It is created on first use.
type pairTopic struct {
	pair *pair
	endpoint
	configs map[string]string
	id      [16]byte
	name    string // "" while the topic does not exist
	warming bool   // it is only for a warm-up
}

// settle waits for nothing during a warm-up, when a JVM is compiling and would never be idle.
func (t *pairTopic) settle(ctx context.Context) error {
	if t.warming {
		return nil
	}
	return t.endpoint.settle(ctx)
}

// create creates the topic unless it exists, and waits until the brokers are done with that.
func (t *pairTopic) create(ctx context.Context, partitions int) error {
	if t.name != "" {
		return nil
	}
	t.pair.topics++
	t.name = fmt.Sprint("bench-", t.pair.topics)
	topic, err := t.createTopic(ctx, t.name, partitions, t.configs)
	if err != nil {
		return err
	}
	t.id = topic.ID
	return t.settle(ctx)
}

// delete deletes the topic if it exists, and waits until the brokers have removed its files.
func (t *pairTopic) delete(ctx context.Context) error {
	name := t.name
	if t.name = ""; name == "" {
		return nil
	}
	if err := t.deleteTopic(name); err != nil {
		return err
	}
	err := await(ctx, "the deletion of "+name, scrapeInterval, func() (bool, error) {
		left, err := filepath.Glob(filepath.Join(t.pair.kafkaDir, "*", "data", name+"-*"))
		return len(left) == 0, err
	})
	return errors.Join(err, t.settle(ctx))
}
