//go:build linux

package main

import (
	"bufio"
	"context"
	_ "embed"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

//go:embed RecordLimit.java
var recordLimitSource []byte

// quietInterval is the time between two records on a quiet cluster.
const quietInterval = 70 * time.Millisecond

// javaRecordLimit measures the latency of one Java consumer, whose topic has a leader on each of three
// nodes. With record_limit it asks one node at a time, so a record waits while another node holds the
// fetch. That wait dwarfs the brokers' work, and one run warms them up enough.
func (s *session) javaRecordLimit(ctx context.Context, v values) (err error) {
	p, err := s.startPair(ctx, replicas)
	if err != nil {
		return err
	}
	source := filepath.Join(s.dir, "RecordLimit.java")
	if err := os.WriteFile(source, recordLimitSource, 0o644); err != nil {
		return err
	}

	var contenders []contender
	for _, broker := range []string{oncemq, kafka} {
		t := &pairTopic{pair: p, endpoint: p.endpointOf(broker), warming: true}
		defer func() { err = errors.Join(err, t.delete(ctx)) }()
		j, err := t.startJavaMember(ctx, s.kafkaJars, source)
		if err != nil {
			return fmt.Errorf("%s: %w", broker, err)
		}
		defer j.close()

		if _, err := j.latencies(ctx, s.cfg.duration); err != nil {
			return fmt.Errorf("warm up %s: %w", broker, err)
		}
		contenders = append(contenders, contender{shareGroup.on(broker), func() (sample, error) { return j.latencies(ctx, 2*s.cfg.duration) }})
	}
	return s.alternate(ctx, v, contenders...)
}

// javaMember is a process of RecordLimit.java, and the producer of its topic.
type javaMember struct {
	producer *kgo.Client
	// ages gets the latency of each record. It is closed after the process has exited with failure.
	ages    chan time.Duration
	failure error
	kill    context.CancelFunc
}

// startJavaMember creates the topic and starts the process. The caller must call close.
func (t *pairTopic) startJavaMember(ctx context.Context, jars, source string) (*javaMember, error) {
	if err := errors.Join(t.create(ctx, replicas), t.awaitSpread(ctx)); err != nil {
		return nil, err
	}
	group, err := t.newGroup(ctx, shareGroup)
	if err != nil {
		return nil, err
	}
	producer, err := t.newClient(kgo.DefaultProduceTopic(t.name), kgo.ProducerLinger(0),
		kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.RecordDeliveryTimeout(waitTimeout))
	if err != nil {
		return nil, err
	}

	ctx, kill := context.WithCancel(ctx)
	cmd := exec.CommandContext(ctx, "java", "-XX:TieredStopAtLevel=1", "-cp", filepath.Join(jars, "*"), source, strings.Join(t.addrs, ","), group, t.name)
	var stderr strings.Builder
	cmd.Stderr = &stderr
	stdout, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		kill()
		producer.Close()
		return nil, err
	}

	// The buffer has room for the records of the longest run.
	j := &javaMember{producer: producer, ages: make(chan time.Duration, time.Minute/quietInterval+1), kill: kill}
	go func() {
		defer close(j.ages)
		for lines := bufio.NewScanner(stdout); lines.Scan(); {
			if stamp, err := strconv.ParseUint(lines.Text(), 10, 64); err == nil { // the others are its log
				j.ages <- ageOf(stamp)
			}
		}
		err := cmd.Wait()
		j.failure = fmt.Errorf("the Java consumer has exited: %w\n%s", err, &stderr)
	}()
	return j, nil
}

// awaitSpread waits until each node leads one of the topic's partitions.
func (t *pairTopic) awaitSpread(ctx context.Context) error {
	return t.awaitPartitions(ctx, "a leader on each node for", t.name, func(partitions []partitionInfo) bool {
		leaders := make(map[int32]bool)
		for _, p := range partitions {
			leaders[p.Leader] = true
		}
		return len(leaders) == replicas
	})
}

func (j *javaMember) close() {
	j.kill()
	for range j.ages {
	}
	j.producer.Close()
}

// latencies writes records to random partitions, and waits until the consumer has them.
func (j *javaMember) latencies(ctx context.Context, duration time.Duration) (sample, error) {
	writing, stop := context.WithTimeout(ctx, duration)
	defer stop()
	sent := 0
	err := every(writing, quietInterval, func() error {
		sent++
		return j.producer.ProduceSync(ctx, &kgo.Record{Partition: rand.Int32N(replicas), Value: stampedValue()}).FirstErr()
	})
	if err != nil {
		return nil, err
	}

	var latencies []time.Duration
	for len(latencies) < sent {
		select {
		case age, running := <-j.ages:
			if !running {
				return nil, j.failure
			}
			latencies = append(latencies, age)
		case <-time.After(waitTimeout):
			return nil, fmt.Errorf("%d records were not delivered within %v", sent-len(latencies), waitTimeout)
		}
	}
	return percentiles(latencies), nil
}
