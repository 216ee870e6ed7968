//go:build linux

package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
	"github.com/oncemq/oncemq/test/internal/runner"
)

const (
	keyHeader = "idempotency-key"
	// keysMax is dedup.keys.max, so high that no key is evicted or rejected.
	keysMax = 10_000_000_000
	// The key runs are at rest after restInterval without a change.
	restInterval = 500 * time.Millisecond

	afterFilling, withoutKeys             = "after filling", "OnceMQ, without keys"
	firstAckTime, peakResident, diskReads = "first acknowledgment, ms", "peak memory, MiB", "disk reads, % of new keys"
)

// keysSuite holds the flags of the suite keys.
type keysSuite struct {
	keys, batchBytes int
	nats, profiles   string
}

// keysRows measures idempotency keys. The targets are for the defaults, which need 25 GiB of disk.
func keysRows(flags *flag.FlagSet) []row {
	b := new(keysSuite)
	runner.Between(flags, &b.keys, "keys", 100_000_000, 1, keysMax/2, "keys to fill the partition with")
	runner.Between(flags, &b.batchBytes, "batch-bytes", 64<<10, 2*recordBytes, mib, "size limit of the Kafka client's batches")
	flags.StringVar(&b.nats, "nats", "", "nats-server binary to compare with, or none, which fails --check (default: build "+natsModule+")")
	flags.StringVar(&b.profiles, "profiles", "", "directory for the broker's CPU and heap profiles of an extra round with keys")
	const memoryMax = 300
	peak := func(v values) float64 { return slices.Max(append(v[oncemq][peakResident], 0)) }
	targets := []target{
		atMost("key runs", medianOf(afterFilling, diskSize), 4<<10, "MiB"),
		atMost("restart after a kill", medianOf(afterKill, firstAckTime), 3000, "ms"),
		atMost("restart after a stop", medianOf(afterStop, firstAckTime), 3000, "ms"),
		atMost("memory after filling", medianOf(afterFilling, resident), memoryMax, "MiB"),
		atMost("memory after a kill", medianOf(afterKill, resident), memoryMax, "MiB"),
		atMost("memory after a stop", medianOf(afterStop, resident), memoryMax, "MiB"),
		atMost("memory while producing", peak, memoryMax, "MiB"),
		atMost("new keys that need a disk read", own(diskReads), 0.5, "%"),
		atLeast("throughput", ratio(recordRate, withoutKeys), 0.6, "× without keys"),
	}
	for _, nats := range natsVariants {
		targets = append(targets, atLeast("throughput", ratio(recordRate, nats.name), 1, "× "+nats.name))
	}
	return []row{{name: "held", title: "one partition that is filled with keys", measure: b.held, targets: targets}}
}

// keyedNode is a single broker with two topics of one partition each.
type keyedNode struct {
	*nodes
	keyed, plain rawclient.Topic
}

// held fills a topic with keys, restarts the node, and then produces to it.
func (b *keysSuite) held(s *session, ctx context.Context, v values) (err error) {
	if b.nats == "" {
		if b.nats, err = buildNATS(ctx, s.dir); err != nil {
			return err
		}
	}
	cfg := clusterOf(1)
	if b.profiles != "" {
		cfg.Args = []string{"--pprof"}
	}
	return s.withNodes(ctx, cfg, func(started *nodes) (err error) {
		n := &keyedNode{nodes: started}
		if n.keyed, err = n.endpoint().createTopic(ctx, "keyed", 1, map[string]string{"dedup.by": "header", "dedup.keys.max": fmt.Sprint(keysMax)}); err != nil {
			return err
		}
		if n.plain, err = n.endpoint().createTopic(ctx, "plain", 1, nil); err != nil {
			return err
		}
		for _, step := range []func(*session, context.Context, values, *keyedNode) error{b.fill, b.restarts, b.produce} {
			if err := step(s, ctx, v, n); err != nil {
				return fmt.Errorf("%w\nbroker output:\n%s", err, n.Node(0).Output())
			}
		}
		return nil
	})
}

// fill measures storing the keys. The CPU time includes all merges.
func (b *keysSuite) fill(s *session, ctx context.Context, v values, n *keyedNode) error {
	start := time.Now()
	retries, err := n.fill(ctx, b.keys)
	if err != nil {
		return fmt.Errorf("fill: %w", err)
	}
	elapsed := time.Since(start)
	runs, err := n.atRest(ctx)
	if err != nil {
		return err
	}
	used, err := cpuTime(n.endpoint().pids)
	if err != nil {
		return err
	}
	memory, peak, err := n.Node(0).Memory()
	s.record(v, afterFilling, sample{
		elapsedTime: elapsed.Seconds(), "retries": float64(retries), cpuPerRecord: micros(used) / float64(b.keys),
		resident: mebibytes(memory), peakResident: mebibytes(peak), diskSize: mebibytes(runs.bytes), fileCount: float64(runs.files),
	})
	return err
}

// restarts measures the time from the start of the process until it has recognized duplicates from
// all key runs, for which it loads all tags. The files are in the page cache as far as they fit. The
// kill comes first, because a stop may leave less to replay.
func (b *keysSuite) restarts(s *session, ctx context.Context, v values, n *keyedNode) error {
	for _, stop := range []struct {
		subject string
		do      func() error
	}{
		{afterKill, n.Node(0).Kill},
		{afterStop, func() error { return n.stop(ctx) }},
	} {
		if err := stop.do(); err != nil {
			return err
		}
		start := time.Now()
		if err := n.start(ctx, 0); err != nil {
			return err
		}
		if err := n.resendSample(ctx, b.keys); err != nil {
			return fmt.Errorf("%s: %w", stop.subject, err)
		}
		elapsed := time.Since(start)
		memory, _, err := n.Node(0).Memory()
		if err != nil {
			return err
		}
		s.record(v, stop.subject, sample{firstAckTime: millis(elapsed), readyTime: millis(n.startup), resident: mebibytes(memory)})
	}
	return nil
}

// runFiles describes the key runs on disk.
type runFiles struct {
	bytes          int64
	files, writing int
}

func (n *keyedNode) runs() (r runFiles, err error) {
	err = filepath.WalkDir(filepath.Join(n.Config(0).Data, "groups"), func(path string, entry fs.DirEntry, err error) error {
		if err == nil && strings.HasSuffix(path, ".tmp") {
			r.writing++
		}
		if err != nil || !strings.HasSuffix(path, ".keys") {
			return err
		}
		info, err := entry.Info()
		if errors.Is(err, fs.ErrNotExist) {
			return nil // merged meanwhile
		}
		if err == nil {
			r.bytes, r.files = r.bytes+info.Size(), r.files+1
		}
		return err
	})
	return r, err
}

// atRest waits until flushes and merges have ended.
func (n *keyedNode) atRest(ctx context.Context) (runFiles, error) {
	return awaitRest(ctx, "the key runs to be at rest", pollInterval, restInterval, func() (runFiles, bool, error) {
		r, err := n.runs()
		return r, r.writing > 0, err
	})
}

// lookups counts the new keys that the process has looked up, and those that needed a disk read.
type lookups struct{ keys, read float64 }

func (n *keyedNode) lookups(ctx context.Context) (l lookups, err error) {
	err = n.metrics(ctx, map[string]*float64{"dedup_new_keys_total": &l.keys, "dedup_new_key_disk_reads_total": &l.read})
	return l, err
}

// saveProfile writes one of a node's pprof profiles to a file.
func (n *nodes) saveProfile(ctx context.Context, node int, name, path string) error {
	body, err := request(ctx, http.MethodGet, "http://"+n.Config(node).HTTP+"/debug/pprof/"+name)
	if err != nil {
		return err
	}
	return os.WriteFile(path, body, 0o600)
}
