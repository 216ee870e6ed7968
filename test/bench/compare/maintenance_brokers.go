//go:build linux

package main

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/oncemq/oncemq/internal/testutil/apachekafka"
	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

// brokerSet is three nodes of OnceMQ or of Kafka, with what the works need of them.
type brokerSet interface {
	endpoint() endpoint
	// beginTurn makes the nodes ready for a run, with further settings, and endTurn follows the run.
	beginTurn(ctx context.Context, set []string) error
	endTurn(ctx context.Context) error

	// stopNode shuts a node down gracefully, and startNode waits until the node is ready again.
	stopNode(ctx context.Context, node int) error
	startNode(ctx context.Context, node int) error
	// emptyDisk deletes the data of a stopped node.
	emptyDisk(node int) error

	// logDir returns the directory that has a node's partitions.
	logDir(node int) string
	remove() error
}

// promptChecks are the settings with which either broker begins retention and compaction at once.
var promptChecks = []string{"log.retention.check.interval.ms=200", "log.cleaner.backoff.ms=200"}

// oncemqSet is a brokerSet that runs only during its turns. Otherwise the jobs that a node starts
// by the clock, such as erasing, could disturb another subject's run.
type oncemqSet struct{ *nodes }

func (o oncemqSet) beginTurn(ctx context.Context, set []string) error {
	for node := range replicas {
		err := o.StartWith(node, func(cfg *brokerproc.Config) {
			if set != nil {
				cfg.Set = set
			}
		})
		if err != nil {
			return err
		}
	}
	return o.awaitReady(ctx)
}

func (o oncemqSet) endTurn(ctx context.Context) error { return o.stop(ctx) }

func (o oncemqSet) stopNode(ctx context.Context, node int) error {
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()

	return o.Node(node).Stop(ctx)
}

func (o oncemqSet) startNode(ctx context.Context, node int) error {
	err := o.StartWith(node, func(cfg *brokerproc.Config) {
		if _, err := os.Stat(cfg.Data); errors.Is(err, fs.ErrNotExist) {
			cfg.Join = slices.Delete(slices.Clone(cfg.Founders), node, node+1)
		}
	})
	if err != nil {
		return err
	}
	return o.awaitReady(ctx)
}

func (o oncemqSet) emptyDisk(node int) error { return os.RemoveAll(o.Config(node).Data) }

func (o oncemqSet) logDir(node int) string { return filepath.Join(o.Config(node).Data, "groups") }

// kafkaSet is a brokerSet that keeps running between its turns, so that its JVMs stay warm.
type kafkaSet struct{ *apachekafka.Cluster }

func (k kafkaSet) endpoint() endpoint { return endpointOf(k.Cluster) }

func (kafkaSet) beginTurn(context.Context, []string) error { return nil }

func (kafkaSet) endTurn(context.Context) error { return nil }

func (k kafkaSet) stopNode(ctx context.Context, node int) error {
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()

	_, err := k.Node(node).Terminate(ctx)
	return err
}

func (k kafkaSet) startNode(ctx context.Context, node int) error {
	if err := k.Start(node); err != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	_, err := k.AwaitReady(ctx)
	return err
}

// emptyDisk keeps only the files that formatting a new disk would write.
func (k kafkaSet) emptyDisk(node int) error {
	entries, err := os.ReadDir(k.logDir(node))
	for _, entry := range entries {
		if name := entry.Name(); name != "meta.properties" && name != "bootstrap.checkpoint" {
			err = errors.Join(err, os.RemoveAll(filepath.Join(k.logDir(node), name)))
		}
	}
	return err
}

func (k kafkaSet) logDir(node int) string { return filepath.Join(k.Data(node), "data") }

func (k kafkaSet) remove() error { return k.Close() }
