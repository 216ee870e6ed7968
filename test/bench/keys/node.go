package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/tools/bench"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
	"github.com/oncemq/oncemq/test/internal/targets"
)

const (
	keyHeader = "idempotency-key"
	// keysMax is dedup.keys.max, so high that no key is evicted or rejected.
	keysMax = 10_000_000_000
	// The runs are at rest after restInterval without a change.
	pollInterval, restInterval = 20 * time.Millisecond, 500 * time.Millisecond
)

// node is a single broker with two topics of one partition each.
type node struct {
	*brokerproc.Cluster
	keyed, plain rawclient.Topic
}

func (b *benchmark) withNode(ctx context.Context, use func(*node) error) error {
	cfg := brokerproc.ClusterConfig{Binary: b.binary, Nodes: 1}
	if b.profiles != "" {
		cfg.Args = []string{"--pprof"}
	}
	return targets.WithCluster(ctx, b.dir, cfg, func(c *brokerproc.Cluster) error {
		n := &node{Cluster: c}
		conn, err := n.dial()
		if err != nil {
			return err
		}
		defer conn.Close()
		if n.keyed, err = conn.CreateReplicatedTopic("keyed", 1, 1, map[string]string{"dedup.by": "header", "dedup.keys.max": fmt.Sprint(keysMax)}); err != nil {
			return err
		}
		if n.plain, err = conn.CreateTopic("plain", 1); err != nil {
			return err
		}
		if err := use(n); err != nil {
			return fmt.Errorf("%w\nbroker output:\n%s", err, n.Node(0).Output())
		}
		return nil
	})
}

func (n *node) dial() (*rawclient.Client, error) {
	return rawclient.Dial(n.Addr(0), rawclient.Options{Timeout: time.Minute})
}

// runFiles describes the key runs on disk.
type runFiles struct {
	bytes          int64
	files, writing int
}

func (n *node) runs() (r runFiles, err error) {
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
func (n *node) atRest(ctx context.Context) (last runFiles, err error) {
	since := time.Now()
	err = targets.Await(ctx, "the key runs to be at rest", pollInterval, func() (bool, error) {
		r, err := n.runs()
		if r != last || r.writing > 0 {
			last, since = r, time.Now()
		}
		return time.Since(since) > restInterval, err
	})
	return last, err
}

func (n *node) sample() (bench.Sample, error) { return bench.SampleProcess(n.Node(0).PID()) }

// lookups counts the new keys that the process has looked up, and those that needed a disk read.
type lookups struct{ keys, read float64 }

func (n *node) lookups(ctx context.Context) (l lookups, err error) {
	m, err := n.Node(0).Metrics(ctx)
	if err != nil {
		return l, err
	}
	var found [2]bool
	l.keys, found[0] = m.Sum("oncemq_dedup_new_keys_total")
	l.read, found[1] = m.Sum("oncemq_dedup_new_key_disk_reads_total")
	if !found[0] || !found[1] {
		return l, errors.New("the broker has no metrics of key lookups")
	}
	return l, nil
}

// saveProfile writes one of the broker's pprof profiles to a file.
func (n *node) saveProfile(ctx context.Context, name, path string) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+n.Node(0).Config().HTTP+"/debug/pprof/"+name, nil)
	if err != nil {
		return err
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		return err
	}
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("get profile %s: %s", name, resp.Status)
	}
	return os.WriteFile(path, body, 0o600)
}
