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

// pair is one node of OnceMQ and one of Apache Kafka, both warmed up.
type pair struct {
	oncemq   *nodes
	kafka    *apachekafka.Cluster
	kafkaDir string
	topics   int // the number of topics so far, which makes their names unique
}

// startPair returns the session's pair, which it starts and warms up if none is running.
func (s *session) startPair(ctx context.Context) (_ *pair, err error) {
	if s.pair != nil {
		return s.pair, nil
	}
	p := &pair{kafkaDir: filepath.Join(s.dir, "kafka")}
	s.pair = p // measure stops it after an error
	// Without the settings, the data of deleted topics would stay for a minute, and be written to
	// disk during later runs.
	if p.kafka, err = s.startKafka(ctx, p.kafkaDir, 1, "log.segment.delete.delay.ms=100", "log.initial.task.delay.ms=100"); err != nil {
		return nil, err
	}
	if p.oncemq, err = s.startNodes(ctx, s.oneNode()); err != nil {
		return nil, err
	}
	fmt.Fprintf(s.out, "  warming up Apache Kafka for %v\n", s.cfg.warmup)
	return p, p.warmUp(ctx, s.cfg.warmup)
}

// startKafka starts nodes with the heap of Kafka's start script, and waits until they are ready.
func (s *session) startKafka(ctx context.Context, dir string, count int, set ...string) (*apachekafka.Cluster, error) {
	lib, err := apachekafka.Download(ctx, filepath.Join(s.dir, "jars"))
	if err != nil {
		return nil, err
	}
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

// warmUp runs each kind of load on Kafka, for total in all, and one on OnceMQ, which prepares its
// WAL files when it first needs them.
func (p *pair) warmUp(ctx context.Context, total time.Duration) error {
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
		t := &pairTopic{pair: p, endpoint: step.endpoint, configs: step.configs}
		_, err := t.run(ctx, step.load, 0, total*step.tenths/10)
		if err = errors.Join(err, t.delete(ctx)); err != nil {
			return fmt.Errorf("warm up: %w", err)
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

func (p *pair) kafkaEndpoint() endpoint { return endpointOf(p.kafka) }

func endpointOf(c *apachekafka.Cluster) endpoint {
	e := endpoint{addrs: c.Addrs()}
	for i := range c.Nodes() {
		e.pids = append(e.pids, c.Node(i).PID())
	}
	return e
}

// pairTopic is a topic on one broker of the pair. It is created on first use.
type pairTopic struct {
	pair *pair
	endpoint
	configs map[string]string
	name    string // "" while the topic does not exist
}

// run sends a load to the topic.
func (t *pairTopic) run(ctx context.Context, l load, warmup, duration time.Duration) (sample, error) {
	if t.name == "" {
		t.pair.topics++
		t.name = fmt.Sprint("bench-", t.pair.topics)
		if _, err := t.createTopic(ctx, t.name, l.partitions, t.configs); err != nil {
			return nil, err
		}
		if err := t.settle(ctx); err != nil {
			return nil, err
		}
	}
	got, err := l.produce(ctx, t.endpoint, t.name, warmup, duration)
	if l.rate == 0 { // gigabytes per run
		err = errors.Join(err, t.delete(ctx))
	}
	return got, err
}

// delete deletes the topic if it exists, and waits until the broker has removed its files.
func (t *pairTopic) delete(ctx context.Context) error {
	name := t.name
	if t.name = ""; name == "" {
		return nil
	}
	if err := t.deleteTopic(name); err != nil {
		return err
	}
	err := await(ctx, "the deletion of "+name, scrapeInterval, func() (bool, error) {
		left, err := filepath.Glob(filepath.Join(t.pair.kafka.Data(0), "data", name+"-*"))
		return len(left) == 0, err
	})
	return errors.Join(err, t.settle(ctx))
}

// onOneNode measures a load on OnceMQ, on Kafka with its defaults, and on Kafka with an fsync for
// each append. A fixed rate also goes to a bare WAL.
func (l load) onOneNode(s *session, ctx context.Context, v values) error {
	p, err := s.startPair(ctx)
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
		contenders = append(contenders, contender{bareWAL, func() (sample, error) { return l.onBareWAL(ctx, s, warmup) }})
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
