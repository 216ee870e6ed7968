package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/apachekafka"
	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/tools/verify/faultproxy"
)

// readyTimeout limits a broker's startup.
const readyTimeout = 30 * time.Second

// noDelay makes a new consumer group start immediately instead of waiting 3 s for more members.
const noDelay = "group.initial.rebalance.delay.ms=0"

// rates are the fault probabilities per request or response while clients produce. There are no
// hung connections, which cost 30 s with default client settings. There are no truncated responses
// either: kafkajs prepends the fragment to the next response and crashes. test/chaos/single tests
// both with clients that tolerate them.
var rates = faultproxy.Rates{
	faultproxy.DropAndClose: 0.15, faultproxy.TruncateRequest: 0.05,
	faultproxy.DelayRequest: 0.05, faultproxy.DelayResponse: 0.05, faultproxy.FragmentRequest: 0.05, faultproxy.FragmentResponse: 0.05,
}

// target is the broker under test.
type target struct {
	name      string
	bootstrap string            // HOST:PORT
	proxy     *faultproxy.Proxy // nil if there is none
	metrics   string            // URL; set if there is a proxy
	stop      func() error
	// actions are the commands of a tools script that are not among Kafka's tools.
	actions map[string]action
}

// startsOnceMQ reports whether the run starts its own OnceMQ brokers.
func (cfg config) startsOnceMQ() bool { return cfg.bootstrap == "" && !cfg.kafka }

// startTarget starts the broker that the flags select. lib holds Apache Kafka's jars, for --kafka.
func startTarget(ctx context.Context, cfg config, dir, lib string) (*target, error) {
	switch {
	case cfg.bootstrap != "":
		return &target{name: cfg.bootstrap, bootstrap: cfg.bootstrap, stop: func() error { return nil }}, nil
	case cfg.clusterTools:
		return startCluster(ctx, cfg.binary, dir)
	case cfg.kafka:
		return startKafka(ctx, dir, lib)
	}
	return startOnceMQ(ctx, cfg.binary, dir)
}

func startKafka(ctx context.Context, dir, lib string) (*target, error) {
	cluster, err := apachekafka.Start(ctx, apachekafka.Config{Lib: lib, Dir: dir, Nodes: 1,
		Set: []string{noDelay, "transaction.state.log.replication.factor=1", "transaction.state.log.min.isr=1"}})
	if err != nil {
		return nil, err
	}
	return awaitCluster(ctx, "Apache Kafka", cluster)
}

// startedCluster is a cluster of OnceMQ or Apache Kafka processes.
type startedCluster interface {
	AwaitReady(context.Context) (time.Duration, error)
	Addr(node int) string
	Close() error
}

// awaitCluster returns a cluster as a target once it is ready, and otherwise closes it.
func awaitCluster(ctx context.Context, name string, cluster startedCluster) (*target, error) {
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	if _, err := cluster.AwaitReady(ctx); err != nil {
		return nil, errors.Join(err, cluster.Close())
	}
	return &target{name: name, bootstrap: cluster.Addr(0), stop: cluster.Close}, nil
}

func startOnceMQ(ctx context.Context, binary, dir string) (*target, error) {
	kafka, err := brokerproc.FreeAddr()
	if err != nil {
		return nil, err
	}
	proxy, err := faultproxy.Start(faultproxy.Options{Broker: kafka, Seed: uint64(time.Now().UnixNano()), Rates: rates})
	if err != nil {
		return nil, err
	}
	proxy.PauseFaults(true)

	// The same steps run against Apache Kafka, and read its default retention.
	set := []string{noDelay, "log.retention.hours=168"}
	broker, err := brokerproc.Start(brokerproc.Config{
		Binary: binary, Data: filepath.Join(dir, "data"), Kafka: kafka, Advertise: proxy.Addr(), Set: set})
	if err != nil {
		return nil, errors.Join(err, proxy.Close())
	}
	t := &target{name: "OnceMQ", bootstrap: proxy.Addr(), proxy: proxy, metrics: "http://" + broker.Config().HTTP + "/metrics"}
	t.stop = func() error {
		var ended error
		if broker.Exited() {
			ended = fmt.Errorf("broker exited unexpectedly:\n%s", broker.Output())
		}
		return errors.Join(ended, broker.Kill(), proxy.Close())
	}
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	if _, err := broker.AwaitReady(ctx); err != nil {
		return nil, errors.Join(err, t.stop())
	}
	return t, nil
}

// withFaults calls do with network faults enabled. It fails as inconclusive if the broker saw no
// duplicate batch.
func (t *target) withFaults(do func() error) error {
	if t.proxy == nil {
		return do()
	}
	before, err := t.duplicates()
	if err != nil {
		return err
	}
	t.proxy.PauseFaults(false)
	err = do()
	t.proxy.PauseFaults(true)
	if err != nil {
		return err
	}
	after, err := t.duplicates()
	if err == nil && after == before {
		return errors.New("inconclusive: no stored batch was resent")
	}
	return err
}

// duplicates returns the metrics line that counts duplicate batches within the window.
func (t *target) duplicates() (string, error) {
	resp, err := http.Get(t.metrics)
	if err != nil {
		return "", fmt.Errorf("get metrics: %w", err)
	}
	defer resp.Body.Close()
	lines := bufio.NewScanner(resp.Body)
	for lines.Scan() {
		if strings.HasPrefix(lines.Text(), "oncemq_batches_total") && strings.Contains(lines.Text(), `cause="in_window",verdict="duplicate"`) {
			return lines.Text(), nil
		}
	}
	return "", errors.Join(errors.New("metrics have no duplicate count"), lines.Err())
}
