package apachekafka

import (
	"context"
	"errors"
	"fmt"
	"os"
	"testing"
	"time"
)

// singleTimeout limits the download, the start and the use of a single broker.
const singleTimeout = 10 * time.Minute

// StartReady starts a cluster, and waits until it is ready. It downloads Kafka into cfg.Dir unless
// cfg.Lib is set.
func StartReady(ctx context.Context, cfg Config) (_ *Cluster, err error) {
	if cfg.Lib == "" {
		if cfg.Lib, err = Download(ctx, cfg.Dir); err != nil {
			return nil, err
		}
	}

	cluster, err := Start(ctx, cfg)
	if err != nil {
		return nil, err
	}
	if _, err := cluster.AwaitReady(ctx); err != nil {
		return nil, errors.Join(err, cluster.Close())
	}
	return cluster, nil
}

// StartForTest runs one broker until the test ends, and returns its address. lib may be empty, as
// for StartReady.
func StartForTest(t *testing.T, lib string, settings ...string) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), singleTimeout)
	defer cancel()

	cluster, err := StartReady(ctx, Config{Lib: lib, Dir: t.TempDir(), Nodes: 1, Brief: true, Set: settings})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := cluster.Close(); err != nil {
			t.Error(err)
		}
	})
	return cluster.Addr(0)
}

// With runs one broker in a temporary directory for as long as use takes.
func With(ctx context.Context, settings []string, use func(ctx context.Context, addr string) error) (err error) {
	ctx, cancel := context.WithTimeout(ctx, singleTimeout)
	defer cancel()

	dir, err := os.MkdirTemp("", "oncemq-kafka-")
	if err != nil {
		return fmt.Errorf("create working directory: %w", err)
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()

	cluster, err := StartReady(ctx, Config{Dir: dir, Nodes: 1, Brief: true, Set: settings})
	if err != nil {
		return err
	}
	return errors.Join(use(ctx, cluster.Addr(0)), cluster.Close())
}
