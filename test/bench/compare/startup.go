//go:build linux

package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/oncemq/oncemq/internal/tools/bench"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
	"github.com/oncemq/oncemq/test/internal/runner"
)

const (
	afterStop, afterKill     = "after a stop", "after a kill"
	rawReadTime, rawReadSize = "raw read, ms", "raw read, MiB"

	// logRecordBytes is the size of the single record in each batch of the long log.
	logRecordBytes = 1_000_000
	// killAfter is the number of acknowledged batches per partition before a kill under load.
	killAfter = 8
)

// startupSuite holds the flags of the suite startup.
type startupSuite struct {
	producers, producerPartitions, batches int
	logMiB, logPartitions                  int
	cold                                   bool
}

// startupRows measures the time until a node is ready, with much producer state and with a long
// log. The defaults take several minutes and 11 GiB of disk.
func startupRows(flags *flag.FlagSet) []row {
	b := new(startupSuite)
	runner.Between(flags, &b.producers, "producers", 1_000_000, 1, 1e9, "producers in the broker's state")
	runner.Between(flags, &b.producerPartitions, "producer-partitions", 16, 1, 1000, "partitions to spread the producers over")
	runner.Between(flags, &b.batches, "batches", 5, 1, 5, "batches per producer")
	runner.Between(flags, &b.logMiB, "log-mib", 10<<10, 1, 1e9, "log size in MiB")
	runner.Between(flags, &b.logPartitions, "log-partitions", 4, 1, 1000, "partitions to spread the log over")
	flags.BoolVar(&b.cold, "cold", false, "evict the files from the page cache before they are read")
	ready := func(after string, limit float64) target {
		return atMost("ready "+after, medianOf(after, readyTime), limit, "ms")
	}
	return []row{
		{name: "producers", title: "start with many producers", measure: b.manyProducers, targets: []target{ready(afterStop, 3000)}},
		{name: "log", title: "start with a long log", measure: b.longLog, targets: []target{ready(afterStop, 1000), ready(afterKill, 2000)}},
	}
}

func (b *startupSuite) manyProducers(s *session, ctx context.Context, v values) error {
	cfg := clusterOf(1, fmt.Sprint("producer.id.max.per.partition=", max(100_000, b.producers)),
		fmt.Sprint("producer.id.max.per.node=", max(2_000_000, b.producers)))
	return s.withNodes(ctx, cfg, func(n *nodes) error {
		fill := &sender{partitions: b.producerPartitions, producers: b.producers, value: []byte("one record")}
		defer fill.close()
		if err := errors.Join(fill.open(ctx, n.endpoint(), "producers"), fill.connect(n.endpoint(), fill.partitions-1)); err != nil {
			return err
		}
		if err := fill.send(ctx, b.batches*b.producers, 500*min(fill.partitions, fill.producers)); err != nil {
			return err
		}
		return b.restarts(s, ctx, v, n, afterStop, n.stop)
	})
}

func (b *startupSuite) longLog(s *session, ctx context.Context, v values) error {
	return s.withTopic(ctx, clusterOf(1), b.logPartitions, nil, func(n *nodes, _ rawclient.Topic) error {
		fill, err := openLog(ctx, n)
		if err != nil {
			return err
		}
		if left := int64(b.logMiB)*mib/logRecordBytes - fill.Acknowledged(); left > 0 {
			_, err = fill.Measure(ctx, bench.Load{Records: left})
		}
		if err := errors.Join(err, fill.Close(ctx)); err != nil {
			return err
		}
		if err := b.restarts(s, ctx, v, n, afterStop, n.stop); err != nil {
			return err
		}
		return b.restarts(s, ctx, v, n, afterKill, func(ctx context.Context) error { return b.killUnderLoad(ctx, n) })
	})
}

// restarts ends and starts the node in each round, after one restart as a warm-up. For comparison,
// one goroutine reads and checksums the files that the start needs.
func (b *startupSuite) restarts(s *session, ctx context.Context, v values, n *nodes, subject string, end func(context.Context) error) error {
	if err := errors.Join(n.stop(ctx), n.start(ctx, 0)); err != nil {
		return err
	}
	data := n.Config(0).Data
	return s.alternate(ctx, v, contender{subject, func() (sample, error) {
		if err := errors.Join(end(ctx), b.evictCache(data)); err != nil {
			return nil, err
		}
		files, err := startupFiles(data)
		if err != nil {
			return nil, err
		}
		started := time.Now()
		bytes, err := readFiles(files)
		read := time.Since(started)
		err = errors.Join(err, b.evictCache(data), n.start(ctx, 0))
		return sample{readyTime: millis(n.startup), rawReadTime: millis(read), rawReadSize: mebibytes(bytes)}, err
	}})
}

// openLog connects a producer, which writes a first record to each partition of the log.
func openLog(ctx context.Context, n *nodes) (*bench.Session, error) {
	cfg := bench.Defaults()
	cfg.Brokers, cfg.Topic, cfg.RecordBytes, cfg.Timeout = n.Addrs(), topicName, logRecordBytes, waitTimeout
	return bench.Open(ctx, cfg)
}

// killUnderLoad writes to all partitions and kills the broker after some batches are acknowledged.
func (b *startupSuite) killUnderLoad(ctx context.Context, n *nodes) error {
	load, err := openLog(ctx, n)
	if err != nil {
		return err
	}
	loadCtx, abort := context.WithCancel(ctx)
	defer abort()
	ended := make(chan error, 1)
	go func() {
		_, err := load.Measure(loadCtx, bench.Load{})
		ended <- err
	}()
	for load.Acknowledged() < int64(killAfter*b.logPartitions) {
		select {
		case err := <-ended:
			return errors.Join(fmt.Errorf("load before the kill: %w", err), n.Node(0).Kill(), load.Close(ctx))
		case <-time.After(time.Millisecond):
		}
	}
	err = n.Node(0).Kill()
	abort()
	<-ended // reports the records that the kill left in flight
	return errors.Join(err, load.Close(ctx))
}

// startupFiles returns the files that startup must read: each Raft group's newest snapshot and the
// segments from there on. Both are named after their first index.
func startupFiles(data string) (files []string, err error) {
	groups, err := filepath.Glob(filepath.Join(data, "groups", "*"))
	if err != nil {
		return nil, err
	}
	for _, group := range groups {
		snapshots, err := filepath.Glob(filepath.Join(group, "*.base"))
		if err != nil || len(snapshots) == 0 {
			return nil, fmt.Errorf("find snapshots in %s: %d found, %w", group, len(snapshots), err)
		}
		newest := snapshots[len(snapshots)-1] // Glob sorts
		files = append(files, newest)
		segments, err := filepath.Glob(filepath.Join(group, "*.log"))
		if err != nil {
			return nil, err
		}
		first := newest[:len(newest)-len(".base")]
		for _, s := range segments {
			if s[:len(s)-len(".log")] >= first {
				files = append(files, s)
			}
		}
	}
	return files, nil
}

// readFiles reads and checksums the files, and returns their total size in bytes.
func readFiles(files []string) (size int64, err error) {
	sum, buf := crc32.New(crc32.MakeTable(crc32.Castagnoli)), make([]byte, mib)
	for _, name := range files {
		f, err := os.Open(name)
		if err != nil {
			return 0, err
		}
		n, err := io.CopyBuffer(sum, struct{ io.Reader }{f}, buf) // File.WriteTo would ignore buf
		if err := errors.Join(err, f.Close()); err != nil {
			return 0, err
		}
		size += n
	}
	return size, nil
}

// evictCache evicts the data directory from the page cache if --cold is set.
func (b *startupSuite) evictCache(data string) error {
	if !b.cold {
		return nil
	}
	return evictFromCache(data)
}
