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
)

// flushEachAppend is the topic config with which Kafka fsyncs before it acknowledges.
var flushEachAppend = map[string]string{"flush.messages": "1"}

// pair is a cluster of OnceMQ and one of Apache Kafka, with the same number of nodes.
type pair struct {
	oncemq   *nodes
	kafka    *apachekafka.Cluster
	kafkaDir string
	topics   int // the number of topics so far, which makes their names unique
	// groupsAreWarm is set once the rows of share groups have warmed it up.
	groupsAreWarm bool
}

// startPair returns the session's pair. Unless that has count nodes, it starts and warms up
// another.
func (s *session) startPair(ctx context.Context, count int, warmUp func(*pair, context.Context, time.Duration) error) (_ *pair, err error) {
	if s.pair != nil && s.pair.kafka.Nodes() == count {
		return s.pair, nil
	}
	if err := s.stopPair(); err != nil {
		return nil, err
	}
	p := &pair{kafkaDir: filepath.Join(s.dir, "kafka")}
	s.pair = p // measure stops it after an error
	// Without the settings, the data of deleted topics would stay for a minute, and be written to
	// disk during later runs.
	if p.kafka, err = s.startKafka(ctx, p.kafkaDir, count, "log.segment.delete.delay.ms=100", "log.initial.task.delay.ms=100"); err != nil {
		return nil, err
	}
	if p.oncemq, err = s.startNodes(ctx, clusterOf(count)); err != nil {
		return nil, err
	}
	fmt.Fprintln(s.out, "  warming up Apache Kafka")
	if err := warmUp(p, ctx, s.cfg.warmup); err != nil {
		return nil, fmt.Errorf("warm up: %w", err)
	}
	return p, nil
}

// startKafka starts nodes with the heap of Kafka's start script, and waits until they are ready.
func (s *session) startKafka(ctx context.Context, dir string, count int, set ...string) (*apachekafka.Cluster, error) {
	lib, err := apachekafka.Download(ctx, filepath.Join(s.dir, "jars"))
	if err != nil {
		return nil, err
	}
	s.kafkaJars = lib
	c, err := apachekafka.Start(ctx, apachekafka.Config{Lib: lib, Dir: dir, Nodes: count, Heap: "1g", Set: set})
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
	c, err := s.startKafka(ctx, dir, count, set...)
	if err == nil {
		err = errors.Join(f(endpointOf(c)), c.Close())
	}
	return errors.Join(err, os.RemoveAll(dir))
}

// warmUpOne runs each kind of load on Kafka, for total in all, and one on OnceMQ, which prepares
// its WAL files when it first needs them.
func (p *pair) warmUpOne(ctx context.Context, total time.Duration) error {
	fewerPartitions := manyPartitions
	fewerPartitions.partitions = 100 // the same code, without the time to create and delete 1,000
	for _, step := range []struct {
		endpoint
		load
		configs map[string]string
		tenths  time.Duration
	}{
		// The first flush would make the JIT discard the append path that it has compiled.
		{p.kafkaEndpoint(), manyProducers, flushEachAppend, 1},
		{p.kafkaEndpoint(), smallBatches, nil, 1},
		{p.kafkaEndpoint(), largeBatches, nil, 1},
		{p.kafkaEndpoint(), manyProducers, nil, 3},
		{p.kafkaEndpoint(), fewerPartitions, nil, 3},
		{p.kafkaEndpoint(), lightLoad, nil, 1},
		{p.oncemq.endpoint(), smallBatches, nil, 1},
	} {
		if err := p.warmUpWith(ctx, step.endpoint, step.load, step.configs, total*step.tenths/10); err != nil {
			return err
		}
	}
	return nil
}

// warmUpWith sends a load to a topic of its own.
func (p *pair) warmUpWith(ctx context.Context, e endpoint, l load, configs map[string]string, duration time.Duration) error {
	t := &pairTopic{pair: p, endpoint: e, configs: configs, warming: true}
	_, err := t.run(ctx, l, 0, duration)
	return errors.Join(err, t.delete(ctx))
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

func (p *pair) kafkaEndpoint() endpoint { return endpointOf(p.kafka) }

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

// run sends a load to the topic.
func (t *pairTopic) run(ctx context.Context, l load, warmup, duration time.Duration) (sample, error) {
	if err := t.create(ctx, l.partitions); err != nil {
		return nil, err
	}
	got, err := l.produce(ctx, t.endpoint, t.name, warmup, duration)
	if l.rate == 0 { // gigabytes per run
		err = errors.Join(err, t.delete(ctx))
	}
	return got, err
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

// onOneNode measures a load on OnceMQ, on Kafka with its defaults, and on Kafka with an fsync for
// each append. A fixed rate also goes to a bare WAL.
func (l load) onOneNode(s *session, ctx context.Context, v values) error {
	p, err := s.startPair(ctx, 1, (*pair).warmUpOne)
	if err != nil {
		return err
	}
	topics := []*pairTopic{
		{pair: p, endpoint: p.oncemq.endpoint()},
		{pair: p, endpoint: p.kafkaEndpoint()},
		{pair: p, endpoint: p.kafkaEndpoint(), configs: flushEachAppend},
	}
	warmup := s.cfg.duration / 4
	var contenders []contender
	for i, subject := range []string{oncemq, kafka, kafkaFlush} {
		contenders = append(contenders, contender{subject, func() (sample, error) {
			return topics[i].run(ctx, l, warmup, s.cfg.duration)
		}})
	}
	if l.rate > 0 {
		contenders = append(contenders, contender{bareWAL, func() (sample, error) {
			return s.withBareWAL(ctx, 1, l.partitions, func(e endpoint) (sample, error) {
				return l.produce(ctx, e, topicName, warmup, s.cfg.duration)
			})
		}})
	}
	if l.withRawDisk {
		contenders = append(contenders, contender{rawDisk, func() (sample, error) {
			return rawRate(ctx, s.dir, l.partitions, mib, warmup, s.cfg.duration)
		}})
	}
	err = s.alternate(ctx, v, contenders...)
	for _, t := range topics {
		err = errors.Join(err, t.delete(ctx))
	}
	return err
}
