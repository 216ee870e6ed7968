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
	"github.com/oncemq/oncemq/internal/verify/faultproxy"
)

// readyWithin bounds the start of a broker.
const readyTimeout = 30 * time.Second

// noDelay has a new group begin at once. Usually a broker waits 3 s for further members.
const noDelay = "group.initial.rebalance.delay.ms=0"

// rates are the faults while clients produce, for each request and each answer. None holds a connection: with their usual
// settings clients wait for half a minute then. None cuts an answer in two: kafkajs takes the rest of it for the beginning of the
// next one, and crashes. test/chaos/network does both, to clients that bear it.
var rates = faultproxy.Rates{
	faultproxy.DropAndClose: 0.15, faultproxy.TruncateRequest: 0.05,
	faultproxy.DelayRequest: 0.05, faultproxy.DelayResponse: 0.05, faultproxy.FragmentRequest: 0.05, faultproxy.FragmentResponse: 0.05,
}

// target is the broker that clients are run against.
type target struct {
	name      string
	bootstrap string            // HOST:PORT
	proxy     *faultproxy.Proxy // before the broker, nil when there is none
	metrics   string            // their URL, when there is a proxy
	stop      func() error
}

// startsOnceMQ reports whether the run starts its own OnceMQ brokers.
func (cfg config) startsOnceMQ() bool { return cfg.bootstrap == "" && !cfg.kafka }

// startTarget starts the broker that the flags ask for. lib has the jars of Apache Kafka, if it is that one.
func startTarget(ctx context.Context, cfg config, dir, lib string) (*target, error) {
	switch {
	case cfg.bootstrap != "":
		return &target{name: cfg.bootstrap, bootstrap: cfg.bootstrap, stop: func() error { return nil }}, nil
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
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	if _, err := cluster.AwaitReady(ctx); err != nil {
		return nil, errors.Join(err, cluster.Close())
	}
	return &target{name: "Apache Kafka", bootstrap: cluster.Addr(0), stop: cluster.Close}, nil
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
	broker, err := brokerproc.Start(brokerproc.Config{
		Binary: binary, Data: filepath.Join(dir, "data"), Kafka: kafka, Advertise: proxy.Addr(), Set: []string{noDelay}})
	if err != nil {
		return nil, errors.Join(err, proxy.Close())
	}
	t := &target{name: "OnceMQ", bootstrap: proxy.Addr(), proxy: proxy, metrics: "http://" + broker.Config().HTTP + "/metrics"}
	t.stop = func() error {
		var ended error
		if broker.Exited() {
			ended = fmt.Errorf("the broker ended by itself:\n%s", broker.Output())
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

// disturbed does something while the network is bad, and demands that retries came of what was stored: else nothing is proved.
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
		return errors.New("nothing was proved: no batch was sent again that was stored")
	}
	return err
}

// duplicates is the line of the broker's metrics that counts the batches that it has recognised as stored.
func (t *target) duplicates() (string, error) {
	resp, err := http.Get(t.metrics)
	if err != nil {
		return "", fmt.Errorf("ask for the metrics: %w", err)
	}
	defer resp.Body.Close()
	lines := bufio.NewScanner(resp.Body)
	for lines.Scan() {
		if strings.HasPrefix(lines.Text(), "oncemq_batches_total") && strings.Contains(lines.Text(), `verdict="duplicate"`) {
			return lines.Text(), nil
		}
	}
	return "", errors.Join(errors.New("the metrics do not count duplicates"), lines.Err())
}
