//go:build linux

package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

const (
	// beforeTopicScope is a commit from just before dedup.scope.
	beforeTopicScope = "e31fe24a"

	topicScope, partitionScope = "topic", "partition"
	afterElection              = "new key after the last election, ms"
)

// scopeSuite holds the flags of the suite scope.
type scopeSuite struct {
	batchBytes, rate int
	profiles         string
}

// scopeRows compares the two values of dedup.scope on three nodes. Each run has a new cluster, and
// keeps all partitions busy, so that each makes its own rounds.
func scopeRows(flags *flag.FlagSet) []row {
	b := new(scopeSuite)
	intFlag(flags, &b.batchBytes, "batch-bytes", 64<<10, 2*recordBytes, mib, "size limit of the client's batches")
	intFlag(flags, &b.rate, "rate", 1000, 10, 100_000, "records per second whose latency is measured")
	flags.StringVar(&b.profiles, "profiles", "", "directory for CPU profiles of one node, which slow it down a little")
	throughputRow := func(partitions int, least float64) row {
		return b.compare(fmt.Sprint("throughput", partitions), partitions, (*scopeRun).flatOut,
			atLeast("throughput", pairedRatio(recordRate, topicScope, partitionScope), least, "× partition scope"))
	}
	added := func(v values) float64 { return v.median(topicScope, p50) - v.median(partitionScope, p50) }
	return []row{
		throughputRow(6, 0.7), throughputRow(32, 0.35),
		b.compare("latency", 6, (*scopeRun).latency, atMost("added median latency", added, 1.5, "ms")),
		{name: "failover", title: "topic scope with 6 partitions, while a node fails", measure: b.failovers, targets: []target{
			atMost("new key after a kill", medianOf(afterKill, afterElection), 100, "ms after the last election"),
			atMost("new key after a freeze", medianOf(whileFrozen, afterElection), 100, "ms after the last election"),
		}},
		othersRow("keys", beforeTopicScope),
	}
}

// scopeRun is a cluster with a topic, and a client that has written to all its partitions.
type scopeRun struct {
	*scopeSuite
	cluster  replicated
	client   *kgo.Client
	publish  publisher
	duration time.Duration
}

func (b *scopeSuite) run(ctx context.Context, s *session, scope string, partitions int, measure func(*scopeRun) (sample, error)) (got sample, err error) {
	err = s.withNodes(ctx, brokerproc.ClusterConfig{Binary: s.cfg.binary, Nodes: replicas, Args: []string{"--pprof"}}, func(n *nodes) error {
		if _, err := n.endpoint().createTopic(ctx, topicName, partitions, map[string]string{"dedup.by": "header", "dedup.scope": scope}); err != nil {
			return err
		}
		client, err := b.connect(n, kgo.RoundRobinPartitioner())
		if err != nil {
			return err
		}
		defer client.Close()
		r := &scopeRun{b, replicated{nodes: n, partitions: partitions}, client, kafkaPublisher(client, topicName), s.cfg.duration}
		if _, err := r.publish(ctx, time.Now().Add(r.duration/5)); err != nil {
			return err
		}
		s.syncDisk()
		got, err = measure(r)
		return err
	})
	return got, err
}

func (b *scopeSuite) connect(n *nodes, partitioner kgo.Partitioner) (*kgo.Client, error) {
	return kgo.NewClient(kgo.SeedBrokers(n.Addrs()...), kgo.RecordPartitioner(partitioner), kgo.ProducerLinger(0),
		kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.ProducerBatchMaxBytes(int32(b.batchBytes)), kgo.RecordDeliveryTimeout(waitTimeout))
}

// compare returns a row that measures a load in both scopes.
func (b *scopeSuite) compare(name string, partitions int, load func(*scopeRun, context.Context) (sample, error), t target) row {
	measure := func(s *session, ctx context.Context, v values) error {
		in := func(scope string) contender {
			return contender{scope, func() (sample, error) {
				return b.run(ctx, s, scope, partitions, func(r *scopeRun) (sample, error) {
					profiled := make(chan error, 1)
					go func() { profiled <- r.profile(ctx, name+"-"+scope) }()
					got, err := load(r, ctx)
					return got, errors.Join(err, <-profiled)
				})
			}}
		}
		return s.alternate(ctx, v, in(topicScope), in(partitionScope))
	}
	return row{name: name, title: fmt.Sprintf("each dedup.scope with %d partitions", partitions), measure: measure, targets: []target{t}}
}

// profile replaces the profile of the previous round, if --profiles is set.
func (r *scopeRun) profile(ctx context.Context, name string) error {
	if r.profiles == "" {
		return nil
	}
	if err := os.MkdirAll(r.profiles, 0o700); err != nil {
		return err
	}
	return r.cluster.nodes.saveProfile(ctx, fmt.Sprint("profile?seconds=", math.Ceil(r.duration.Seconds())), filepath.Join(r.profiles, name+".pprof"))
}

func (r *scopeRun) flatOut(ctx context.Context) (sample, error) {
	records, start := 0, time.Now()
	used, err := r.cluster.nodes.endpoint().cpuDuring(func() (err error) {
		records, err = r.publish(ctx, start.Add(r.duration))
		return err
	})
	return sample{recordRate: float64(records) / time.Since(start).Seconds(), cpuPerRecord: micros(used) / float64(records)}, err
}

// keyedRecord returns a record for partition 0, with a key that no publisher sends.
func keyedRecord(n int, payload []byte) *kgo.Record {
	return &kgo.Record{Topic: topicName, Value: payload, Headers: []kgo.RecordHeader{{Key: keyHeader, Value: appendKey(nil, ^uint64(n))}}}
}

// latency sends at a fixed rate, and counts from the time at which each record was due.
func (r *scopeRun) latency(ctx context.Context) (sample, error) {
	interval, payload := time.Second/time.Duration(r.rate), newPayload()
	latencies := make([]float64, r.duration/interval)
	used, err := r.cluster.nodes.endpoint().cpuDuring(func() error {
		var failed error // promises run one at a time, and before Flush returns
		start := time.Now()
		for i := range latencies {
			due := start.Add(time.Duration(i) * interval)
			if err := pause(ctx, time.Until(due)); err != nil {
				return err
			}
			r.client.Produce(ctx, keyedRecord(i, payload), func(_ *kgo.Record, err error) {
				latencies[i], failed = millis(time.Since(due)), cmp.Or(failed, err)
			})
		}
		if err := r.client.Flush(ctx); err != nil {
			return err
		}
		return failed
	})
	if err != nil {
		return nil, err
	}
	return sample{p50: median(latencies), cpuPerRecord: micros(used) / float64(len(latencies))}, nil
}

func (b *scopeSuite) failovers(s *session, ctx context.Context, v values) error {
	after := func(subject string, fail func(*brokerproc.Broker) error) contender {
		return contender{subject, func() (sample, error) {
			return b.run(ctx, s, topicScope, 6, func(r *scopeRun) (sample, error) { return r.failover(ctx, fail) })
		}}
	}
	return s.alternate(ctx, v, after(afterKill, (*brokerproc.Broker).Kill), after(whileFrozen, (*brokerproc.Broker).Pause))
}

// failover fails a node, and at once sends a new key to a partition that keeps its leader.
func (r *scopeRun) failover(ctx context.Context, fail func(*brokerproc.Broker) error) (sample, error) {
	client, err := r.connect(r.cluster.nodes, kgo.ManualPartitioner())
	if err != nil {
		return nil, err
	}
	defer client.Close()
	partitions, err := r.cluster.describe(ctx, 0)
	if err = errors.Join(err, client.ProduceSync(ctx, keyedRecord(0, newPayload())).FirstErr()); err != nil {
		return nil, err
	}
	other := slices.IndexFunc(partitions, func(p kmsg.MetadataResponseTopicPartition) bool {
		return p.Leader > 0 && p.Leader != partitions[0].Leader
	})
	if other < 0 {
		return nil, errors.New("one node leads all partitions")
	}
	victim, start := int(partitions[other].Leader-1), time.Now()
	if err := fail(r.cluster.nodes.Node(victim)); err != nil {
		return nil, err
	}
	var stored time.Time
	acknowledged := make(chan error, 1)
	client.Produce(ctx, keyedRecord(1, newPayload()), func(_ *kgo.Record, err error) {
		stored = time.Now()
		acknowledged <- err
	})
	elected, err := r.awaitElections(ctx, victim)
	if err = errors.Join(err, <-acknowledged); err != nil {
		return nil, err
	}
	return sample{electionTime: millis(elected.Sub(start)), afterElection: millis(stored.Sub(elected))}, nil
}

// awaitElections waits until the other nodes lead all partitions, each by its own account. It returns
// the last time at which they did not, which errs against the target.
func (r *scopeRun) awaitElections(ctx context.Context, down int) (time.Time, error) {
	incomplete := time.Now()
	err := await(ctx, "the elections", 2*time.Millisecond, func() (bool, error) {
		led, asked := 0, time.Now()
		for _, node := range []int{(down + 1) % replicas, (down + 2) % replicas} {
			partitions, err := r.cluster.describe(ctx, node)
			if err != nil {
				return false, err
			}
			led += len(slices.DeleteFunc(partitions, func(p kmsg.MetadataResponseTopicPartition) bool { return int(p.Leader) != node+1 }))
		}
		if led < r.cluster.partitions {
			incomplete = asked
		}
		return led >= r.cluster.partitions, nil
	})
	return incomplete, err
}
