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
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/tools/bench"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
	"github.com/oncemq/oncemq/test/internal/runner"
)

// The subjects of the section scopes.
const (
	noKeys         = "no keys"
	partitionScope = "partition scope"
	// oneLeader has the placement of topicScope without its queries, so it shows the best that
	// topic scope could reach.
	oneLeader   = "partition scope, together"
	topicScope  = "topic scope"
	spreadScope = "topic scope, spread"
)

var scopeSubjects = []string{noKeys, partitionScope, oneLeader, topicScope, spreadScope}

// The measures that only the section scopes has.
const roundTrips, ofPartitionScope = "round trips", "× partition scope"

// scopeConfigs returns the topic configs of a subject. It names the scope, whose default depends on
// the cluster version.
func scopeConfigs(subject string) map[string]string {
	configs := settings.RecommendedKeys()
	configs[settings.KeyScopeSetting] = settings.TopicScope
	switch subject {
	case noKeys:
		return nil
	case partitionScope:
		configs[settings.KeyScopeSetting] = "partition"
	case oneLeader:
		configs[settings.KeyScopeSetting] = "partition"
		configs[settings.PlacementSetting] = "together"
	case spreadScope:
		configs[settings.PlacementSetting] = "spread"
	}
	return configs
}

// scopeSuite holds the subjects and the flags of the suite scope.
type scopeSuite struct {
	subjects   []string
	batchBytes int
	profiles   string
}

// publishedScopes is what the pages show, and the default of the suite.
var publishedScopes = scopeSuite{subjects: scopeSubjects, batchBytes: 64 << 10}

// scopeRows returns the rows of the pages with flags that vary them.
func scopeRows(flags *flag.FlagSet) []row {
	b := publishedScopes
	runner.Between(flags, &b.batchBytes, "batch-bytes", b.batchBytes, 2*recordBytes, mib, "size limit of the client's batches")
	flags.StringVar(&b.profiles, "profiles", "", "directory for CPU profiles of one node, which slow it down a little")
	return b.rows()
}

// rows compares topics with and without idempotency keys on three nodes. Each run has a new
// topic, so that no merge of an earlier run's keys disturbs it, and keeps all partitions busy.
func (b *scopeSuite) rows() []row {
	relative := medianOf(topicScope, ofPartitionScope)
	flatOut := func(partitions int, targets ...target) row {
		return b.compare(fmt.Sprint("scope-", partitions), fmt.Sprintf("flat out, %d partitions", partitions),
			scopeLoad{partitions: partitions, measure: throughput, send: (*scopeRun).flatOut}, targets...)
	}
	return []row{
		b.compare("scope-latency", "1,000 records/s, 6 partitions",
			scopeLoad{partitions: 6, measure: p50, send: (*scopeRun).latency},
			atMost(p50, relative, 1.2, ofPartitionScope)),
		b.compare("scope-links", "200 records/s, 6 partitions, 10 ms round trip",
			scopeLoad{partitions: 6, links: true, measure: roundTrips, send: (*scopeRun).overLinks}, atMost(roundTrips, relative, 1.25, ofPartitionScope)),
		flatOut(6, atLeast(throughput, relative, 0.85, ofPartitionScope)),
		flatOut(32, atLeast(throughput, relative, 0.75, ofPartitionScope)),
		flatOut(100),
		b.failoverRow(),
	}
}

// scopeLoad is what a row does with each subject.
type scopeLoad struct {
	partitions int
	links      bool   // the nodes have proxies between them
	measure    string // the one that is compared
	send       func(*scopeRun, context.Context) (sample, error)
}

// scopeRun is a cluster with a topic, and a client of it.
type scopeRun struct {
	*scopeSuite
	cluster  replicated
	topic    rawclient.Topic
	client   *kgo.Client
	duration time.Duration
	payer    *payer
	name     string // of the profile
}

// nodes returns the configuration of a cluster for the load.
func (l scopeLoad) nodes() brokerproc.ClusterConfig {
	return brokerproc.ClusterConfig{Nodes: replicas, Links: l.links, Args: []string{"--pprof"}}
}

// run creates a subject's topic, and sends the load to it.
func (b *scopeSuite) run(ctx context.Context, s *session, n *nodes, row, subject string, l scopeLoad) (sample, error) {
	configs := scopeConfigs(subject)
	topic, err := n.endpoint().createTopic(ctx, topicName, l.partitions, configs)
	if err != nil {
		return nil, err
	}
	client, err := n.endpoint().newClient(kgo.DefaultProduceTopic(topicName), kgo.RecordPartitioner(kgo.RoundRobinPartitioner()),
		kgo.ProducerLinger(0), kgo.ProducerBatchMaxBytes(int32(b.batchBytes)),
		kgo.MetadataMinAge(pollInterval), kgo.RecordDeliveryTimeout(waitTimeout))
	if err != nil {
		return nil, err
	}
	defer client.Close()

	return l.send(&scopeRun{
		scopeSuite: b, cluster: replicated{nodes: n, partitions: l.partitions}, topic: topic, client: client, payer: &payer{client: client, value: newPayload()},
		duration: s.cfg.duration, name: row + " " + subject,
	}, ctx)
}

// compare returns a row that measures a load on all subjects, and relates each to partition scope.
func (b *scopeSuite) compare(name, title string, l scopeLoad, targets ...target) row {
	measure := func(s *session, ctx context.Context, v values) error {
		err := s.withNodes(ctx, l.nodes(), func(n *nodes) error {
			var contenders []contender
			for _, subject := range b.subjects {
				contenders = append(contenders, contender{subject, func() (sample, error) {
					got, err := b.run(ctx, s, n, name, subject, l)
					return got, errors.Join(err, n.endpoint().removeTopic(ctx, topicName))
				}})
			}
			return s.alternate(ctx, v, contenders...)
		})

		for _, subject := range b.subjects {
			if subject != partitionScope {
				v.add(subject, sample{ofPartitionScope: pairedRatio(l.measure, subject, partitionScope)(v)})
			}
		}
		return err
	}
	return row{name: name, title: title, section: scopes, measure: measure, targets: targets, published: []string{l.measure}}
}

// cpuDuring returns the CPU time that the nodes use while f runs, and profiles one of them.
func (r *scopeRun) cpuDuring(ctx context.Context, f func() error) (time.Duration, error) {
	profiled := make(chan error, 1)
	go func() { profiled <- r.profile(ctx) }()
	used, err := r.cluster.nodes.endpoint().cpuDuring(f)
	return used, errors.Join(err, <-profiled)
}

// profile replaces the profile of the previous round, if --profiles is set. It is that of the
// leader of partition 0, which has the most work if one node leads all partitions.
func (r *scopeRun) profile(ctx context.Context) error {
	if r.profiles == "" {
		return nil
	}
	first, err := r.cluster.nodes.endpoint().firstPartition(topicName)
	if err := errors.Join(err, os.MkdirAll(r.profiles, 0o700)); err != nil {
		return err
	}
	file := filepath.Join(r.profiles, strings.NewReplacer(", ", "-", " ", "-").Replace(r.name)+".pprof")
	return r.cluster.nodes.saveProfile(ctx, int(first.Leader)-1, fmt.Sprint("profile?seconds=", math.Ceil(r.duration.Seconds())), file)
}

func (r *scopeRun) flatOut(ctx context.Context) (sample, error) {
	publish := kafkaPublisher(r.client, topicName)
	if _, err := publish(ctx, time.Now().Add(r.duration/5)); err != nil {
		return nil, err
	}

	var records int
	var took time.Duration
	used, err := r.cpuDuring(ctx, func() (err error) {
		start := time.Now()
		records, err = publish(ctx, start.Add(r.duration))
		took = time.Since(start)
		return err
	})
	return sample{throughput: mebibytes(int64(records)*recordBytes) / took.Seconds(), cpuPerRecord: micros(used) / float64(records)}, err
}

func (r *scopeRun) latency(ctx context.Context) (sample, error) { return r.measureAtRate(ctx, 1000, 0) }

// overLinks measures the latency in units of the round trip between the nodes.
func (r *scopeRun) overLinks(ctx context.Context) (sample, error) {
	trip, err := measureRoundTrip(shortTrip)
	if err != nil {
		return nil, err
	}
	setRoundTrip(r.cluster.nodes.Links, replicas, shortTrip)
	got, err := r.measureAtRate(ctx, 200, shortTrip)
	if err != nil {
		return nil, err
	}
	got[roundTrips] = got[p50] / trip
	return got, nil
}

// measureAtRate measures the median latency, for which half of the usual time is enough. It fails
// if a record takes less than the delay of the links.
func (r *scopeRun) measureAtRate(ctx context.Context, rate int, delay time.Duration) (sample, error) {
	if _, err := r.atRate(ctx, rate, r.duration/5); err != nil {
		return nil, err
	}

	var latencies []float64
	used, err := r.cpuDuring(ctx, func() (err error) {
		latencies, err = r.atRate(ctx, rate, r.duration/2)
		return err
	})
	if err != nil {
		return nil, err
	}
	got, err := delayedSample(bench.Latency{Count: int64(len(latencies)), MinMs: slices.Min(latencies), P50Ms: median(latencies)}, delay)
	if err != nil {
		return nil, err
	}
	got[cpuPerRecord] = micros(used) / float64(len(latencies))
	return got, nil
}

// atRate sends new keys at a fixed rate, and at least one to each partition. It returns their
// latencies in milliseconds, which count from the time at which each record was due.
func (r *scopeRun) atRate(ctx context.Context, rate int, duration time.Duration) ([]float64, error) {
	count := max(int(duration*time.Duration(rate)/time.Second), r.cluster.partitions)
	r.payer.acknowledged = make([]timing, 0, count)
	err := r.payer.sendAtRate(ctx, rate, func(time.Time) bool { count--; return count >= 0 })
	if err := cmp.Or(err, r.payer.flush(ctx)); err != nil {
		return nil, err
	}
	return latenciesIn(r.payer.acknowledged, time.Time{}, time.Now()), nil
}
