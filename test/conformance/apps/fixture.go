package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/apachekafka"
	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

// pollInterval is the time between two checks of a condition.
const pollInterval = 100 * time.Millisecond

// nodeSettings shorten the nodes' waits. They do not make any topic compacted.
var nodeSettings = []string{
	"group.initial.rebalance.delay.ms=0",
	"log.cleaner.backoff.ms=100",
	"log.retention.check.interval.ms=200",
	"offsets.topic.num.partitions=3",
	"transaction.state.log.num.partitions=3",
}

// A fixture is the cluster and the programs of one application's check.
type fixture struct {
	root      string // of the module
	binary    string // of the broker
	downloads string // directory that all checks share
	dir       string // for this check's data and logs
	abort     context.CancelCauseFunc

	nodes    *brokerproc.Cluster
	oncemq   *cluster
	active   *cluster // the one that applications use, which is oncemq except before a migration
	cleanups []func() error
}

func (f *fixture) startCluster(ctx context.Context) (err error) {
	f.nodes, err = brokerproc.StartCluster(brokerproc.ClusterConfig{Binary: f.binary, Dir: f.dir, Nodes: 3, Set: nodeSettings})
	if err != nil {
		return err
	}
	f.cleanups = append(f.cleanups, f.nodes.Close)
	if _, err := f.nodes.AwaitReady(ctx); err != nil {
		return err
	}
	f.oncemq, err = f.connect(f.nodes.Addrs())
	f.active = f.oncemq
	return err
}

// startSource starts another OnceMQ cluster, with one node and transactions.
func (f *fixture) startSource(ctx context.Context) (*cluster, error) {
	settings := append(slices.Clone(nodeSettings), "transactions.enable=true")
	node, err := brokerproc.Start(brokerproc.Config{Binary: f.binary, Data: f.path("source"), Set: settings})
	if err != nil {
		return nil, err
	}
	f.cleanups = append(f.cleanups, node.Kill)

	if _, err := node.AwaitReady(ctx); err != nil {
		return nil, err
	}
	return f.connect([]string{node.Addr()})
}

// startKafka starts nodes of Apache Kafka, with further NAME=VALUE settings.
func (f *fixture) startKafka(ctx context.Context, nodes int, settings ...string) (*apachekafka.Cluster, *cluster, error) {
	lib, err := apachekafka.Download(ctx, filepath.Join(f.downloads, "kafka"))
	if err != nil {
		return nil, nil, err
	}

	kafka, err := f.startNodes(ctx, apachekafka.Config{Lib: lib, Nodes: nodes, Set: settings})
	if err != nil {
		return nil, nil, err
	}
	client, err := f.connect(kafka.Addrs())
	return kafka, client, err
}

// startNodes starts small nodes of Apache Kafka in the check's directory, and waits for them.
func (f *fixture) startNodes(ctx context.Context, cfg apachekafka.Config) (*apachekafka.Cluster, error) {
	cfg.Dir = f.dir
	cfg.Heap = "320m"
	cfg.Brief = true
	cfg.Set = append(cfg.Set,
		"group.initial.rebalance.delay.ms=0", "offsets.topic.num.partitions=3", "log.cleaner.dedupe.buffer.size=4000000",
		"transaction.state.log.num.partitions=3", "transaction.state.log.min.isr=1",
		fmt.Sprint("transaction.state.log.replication.factor=", cfg.Nodes))

	kafka, err := apachekafka.Start(ctx, cfg)
	if err != nil {
		return nil, err
	}
	f.cleanups = append(f.cleanups, kafka.Close)

	_, err = kafka.AwaitReady(ctx)
	return kafka, err
}

// enableTransactions turns transactions on for the cluster. An application starts too slowly to
// reach a node that has not applied the change.
func (f *fixture) enableTransactions(ctx context.Context) error {
	return brokerproc.EnableTransactions(ctx, f.nodes.Addrs()...)
}

// close stops everything that the check has started.
func (f *fixture) close() error {
	var errs []error
	for _, cleanup := range slices.Backward(f.cleanups) {
		errs = append(errs, cleanup())
	}
	return errors.Join(errs...)
}

// path returns the path of a file in the check's directory.
func (f *fixture) path(name string) string { return filepath.Join(f.dir, name) }

// source returns the path of a file in this package's directory.
func (f *fixture) source(name string) string {
	return filepath.Join(f.root, "test", "conformance", "apps", name)
}

// writeLines replaces a file in the check's directory.
func (f *fixture) writeLines(name string, lines ...string) error {
	return os.WriteFile(f.path(name), []byte(strings.Join(lines, "\n")+"\n"), 0o644)
}

// appendLines appends to a file in the check's directory, which it creates if necessary.
func (f *fixture) appendLines(name string, lines ...string) error {
	file, err := os.OpenFile(f.path(name), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return err
	}
	_, err = file.WriteString(strings.Join(lines, "\n") + "\n")
	return errors.Join(err, file.Close())
}

// killEachNode kills and restarts the nodes in turn, so that every leader and coordinator fails
// over. A node dies right after send has given the application work, and stays down until verify
// has seen the results.
func (f *fixture) killEachNode(ctx context.Context, send, verify func(context.Context) error) error {
	for i := range f.nodes.Nodes() {
		kill := func(context.Context) error { return f.nodes.Node(i).Kill() }
		if err := sequence(send, kill, send, verify)(ctx); err != nil {
			return fmt.Errorf("node %d: %w", i+1, err)
		}
		if err := f.restartNodes(ctx, i); err != nil {
			return err
		}
	}
	return nil
}

// restartNodes starts killed nodes and waits until all nodes are ready.
func (f *fixture) restartNodes(ctx context.Context, nodes ...int) error {
	for _, i := range nodes {
		if err := f.nodes.Start(i); err != nil {
			return err
		}
	}
	_, err := f.nodes.AwaitReady(ctx)
	return err
}

// sequence returns a function that calls the actions in order until one fails.
func sequence(actions ...func(context.Context) error) func(context.Context) error {
	return func(ctx context.Context) error {
		for _, action := range actions {
			if err := action(ctx); err != nil {
				return err
			}
		}
		return nil
	}
}

// errWrongResult marks a result that no further wait can correct.
var errWrongResult = errors.New("wrong result")

// await calls check until it returns nil or errWrongResult. If ctx ends first, the error includes
// the last complete check's.
func await(ctx context.Context, check func() error) error {
	return awaitEvery(ctx, pollInterval, check)
}

// awaitEvery is await with another time between the checks.
func awaitEvery(ctx context.Context, interval time.Duration, check func() error) error {
	var last error
	for {
		err := check()
		if err == nil || errors.Is(err, errWrongResult) {
			return err
		}
		if last == nil || ctx.Err() == nil {
			last = err
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("%w: %w", last, context.Cause(ctx))
		case <-time.After(interval):
		}
	}
}

// compare returns nil if got equals want, and errWrongResult unless got is a prefix of want.
func compare(what string, got, want []string) error {
	for i, entry := range got {
		if i == len(want) {
			return fmt.Errorf("%w: %s: unexpected %q after all %d entries", errWrongResult, what, entry, i)
		}
		if entry != want[i] {
			return fmt.Errorf("%w: %s: entry %d is %q, want %q", errWrongResult, what, i, entry, want[i])
		}
	}
	if len(got) < len(want) {
		return fmt.Errorf("%s has %d of %d entries", what, len(got), len(want))
	}
	return nil
}

// eagerCompaction returns the topic settings with which a topic is compacted within a second, as
// properties with an application's prefix for topic settings.
func eagerCompaction(prefix string) []string {
	return []string{prefix + "segment.ms=200", prefix + "max.compaction.lag.ms=200", prefix + "min.cleanable.dirty.ratio=0.01"}
}
