//go:build linux

package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"

	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
	"github.com/oncemq/oncemq/test/internal/runner"
)

const (
	// waitTimeout limits a start, a stop and each response.
	waitTimeout = 2 * time.Minute
	// awaitTimeout limits each wait for a condition, such as the end of the largest merge of key runs.
	awaitTimeout = 5 * time.Minute
	// A condition is checked every pollInterval, or every scrapeInterval if the check is work for a broker.
	pollInterval, scrapeInterval = 20 * time.Millisecond, 100 * time.Millisecond

	mib = 1 << 20
)

// session holds what the rows of one invocation share.
type session struct {
	cfg        config
	out        io.Writer
	dir        string // absolute
	conditions conditions
	syncDisk   func()

	pair       *pair      // started on first use
	kafkaJars  string     // their directory, once Kafka has been started
	warmMemory warmMemory // kept during the rows of the loads
	// paymentClusters holds the clusters of the rows of maintenance, by subject.
	paymentClusters map[string]*paymentCluster
}

func newSession(ctx context.Context, cfg config, out io.Writer) (*session, error) {
	parent, err := filepath.Abs(cfg.dir)
	if err != nil {
		return nil, err
	}
	if cfg.dir == "" {
		parent = os.TempDir()
	}
	s := &session{cfg: cfg, out: out, syncDisk: syscall.Sync}
	if s.dir, err = os.MkdirTemp(parent, "oncemq-bench-compare-"); err != nil {
		return nil, fmt.Errorf("create working directory: %w", err)
	}
	if cfg.publish {
		s.conditions = currentConditions(ctx, cfg, s.dir)
	}
	if s.cfg.binary, err = runner.Binary(ctx, cfg.binary, s.dir); err != nil {
		return nil, errors.Join(err, os.RemoveAll(s.dir))
	}
	return s, nil
}

// measure runs a row. Only the brokers that the row needs are running meanwhile.
func (s *session) measure(ctx context.Context, r row) (result, error) {
	res := result{Conditions: s.conditions, Values: values{}, Failed: true}
	if r.section != oneNode && r.section != threeNodes && r.section != shares {
		if err := s.stopPair(); err != nil {
			return res, err
		}
	}
	if r.section != oneNode && r.section != threeNodes {
		if err := s.warmMemory.release(); err != nil {
			return res, err
		}
	}
	if r.section != maintenance {
		if err := s.removePaymentClusters(); err != nil {
			return res, err
		}
	}

	before, err := readCPUTicks()
	if err != nil {
		return res, err
	}
	if err := r.measure(s, ctx, res.Values); err != nil {
		return res, errors.Join(err, s.stopPair()) // the next row must not inherit a dead or overloaded broker
	}
	after, err := readCPUTicks()
	if err != nil {
		return res, err
	}

	res.StolenPercent = after.stolenPercent(before)
	res.Failed = false
	return res, nil
}

// buildReference returns the binary of a program in test/bench, which it builds on first use.
func (s *session) buildReference(ctx context.Context, name string) (binary string, _ error) {
	binary = filepath.Join(s.dir, name)
	if _, err := os.Stat(binary); err == nil {
		return binary, nil
	}

	build := exec.CommandContext(ctx, "go", "build", "-o", binary, "github.com/oncemq/oncemq/test/bench/"+name)
	if out, err := build.CombinedOutput(); err != nil {
		return "", fmt.Errorf("build %s: %w\n%s", name, err, out)
	}
	s.syncDisk()
	return binary, nil
}

// contender is a subject and one run of it.
type contender struct {
	subject string
	run     func() (sample, error)
}

// alternate runs each contender once per round. Every round starts with the next one, so that none
// always follows the same other. A contender that fails drops out, and the others continue.
func (s *session) alternate(ctx context.Context, v values, contenders ...contender) error {
	failures := make([]error, len(contenders))
	for round := range s.cfg.rounds {
		for turn := range contenders {
			i := (round + turn) % len(contenders)
			if failures[i] != nil || ctx.Err() != nil {
				continue
			}
			s.syncDisk() // the previous run's dirty pages would take this run's disk time
			got, err := contenders[i].run()
			if err != nil {
				failures[i] = fmt.Errorf("%s, round %d: %w", contenders[i].subject, round+1, err)
				continue
			}
			s.record(v, contenders[i].subject, got)
		}
	}
	return errors.Join(append(failures, ctx.Err())...)
}

// record adds a run to v, and prints it.
func (s *session) record(v values, subject string, got sample) {
	v.add(subject, got)
	single := values{}
	single.add(subject, got)
	single.print(s.out)
}

// nodes is a OnceMQ cluster, possibly of one node, in a directory of its own.
type nodes struct {
	*brokerproc.Cluster
	dir     string
	startup time.Duration
}

// startNodes starts a cluster on empty directories, and waits until it is ready.
func (s *session) startNodes(ctx context.Context, cfg brokerproc.ClusterConfig) (_ *nodes, err error) {
	cfg.Binary = cmp.Or(cfg.Binary, s.cfg.binary)
	if cfg.DiskFaults {
		if s.cfg.faultBinary == "" {
			if s.cfg.faultBinary, err = brokerproc.BuildWithDiskFaults(ctx, s.dir); err != nil {
				return nil, err
			}
		}
		cfg.Binary = s.cfg.faultBinary
	}
	if cfg.Dir, err = os.MkdirTemp(s.dir, "nodes-"); err != nil {
		return nil, err
	}
	n := &nodes{dir: cfg.Dir}
	if n.Cluster, err = brokerproc.StartCluster(cfg); err != nil {
		return nil, err
	}
	if err := n.awaitReady(ctx); err != nil {
		return nil, errors.Join(err, n.remove())
	}
	return n, nil
}

// withNodes calls f with a new cluster, and then removes the cluster.
func (s *session) withNodes(ctx context.Context, cfg brokerproc.ClusterConfig, f func(*nodes) error) error {
	n, err := s.startNodes(ctx, cfg)
	if err != nil {
		return err
	}
	return errors.Join(f(n), n.remove())
}

// onNewNodes returns a contender that has a new cluster for each run.
func (s *session) onNewNodes(ctx context.Context, subject string, cfg brokerproc.ClusterConfig, run func(*nodes) (sample, error)) contender {
	return contender{subject, func() (got sample, err error) {
		err = s.withNodes(ctx, cfg, func(n *nodes) (err error) {
			got, err = run(n)
			return err
		})
		return got, err
	}}
}

// withTopic is withNodes for a cluster that has the topic topicName.
func (s *session) withTopic(ctx context.Context, cfg brokerproc.ClusterConfig, partitions int, configs map[string]string, f func(*nodes, rawclient.Topic) error) error {
	return s.withNodes(ctx, cfg, func(n *nodes) error {
		topic, err := n.endpoint().createTopic(ctx, topicName, partitions, configs)
		if err != nil {
			return err
		}
		return f(n, topic)
	})
}

// clusterOf returns the configuration of count nodes with the given settings.
func clusterOf(count int, set ...string) brokerproc.ClusterConfig {
	return brokerproc.ClusterConfig{Nodes: count, Set: set}
}

// awaitReady waits for all nodes, and sets startup to the longest time that one took.
func (n *nodes) awaitReady(ctx context.Context) (err error) {
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	n.startup, err = n.AwaitReady(ctx)
	return err
}

// start starts a node again, under a wrapper command if one is given, and waits until it is ready.
func (n *nodes) start(ctx context.Context, node int, wrapper ...string) error {
	if err := n.StartWithWrapper(node, wrapper); err != nil {
		return err
	}
	return n.awaitReady(ctx)
}

// stop shuts all nodes down gracefully.
func (n *nodes) stop(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	return n.Terminate(ctx)
}

// metrics adds up metrics over all nodes, each of which must have them. Their names lack "oncemq_".
func (n *nodes) metrics(ctx context.Context, sums map[string]*float64) error {
	for i := range n.Nodes() {
		m, err := n.Node(i).Metrics(ctx)
		if err != nil {
			return err
		}
		for name, sum := range sums {
			value, found := m.Sum("oncemq_" + name)
			if !found {
				return fmt.Errorf("node %d has no metric oncemq_%s", i+1, name)
			}
			*sum += value
		}
	}
	return nil
}

// remove kills the nodes and deletes their data.
func (n *nodes) remove() error { return errors.Join(n.Close(), os.RemoveAll(n.dir)) }

func (n *nodes) endpoint() endpoint {
	e := endpoint{addrs: n.Addrs()}
	for i := range n.Nodes() {
		e.pids = append(e.pids, n.Node(i).PID())
	}
	return e
}

// await polls until done returns true or an error.
func await(ctx context.Context, what string, interval time.Duration, done func() (bool, error)) error {
	ctx, cancel := context.WithTimeout(ctx, awaitTimeout)
	defer cancel()
	for {
		ok, err := done()
		if err == nil && !ok {
			err = pause(ctx, interval)
		}
		if err != nil {
			return fmt.Errorf("wait for %s: %w", what, err)
		}
		if ok {
			return nil
		}
	}
}

// pause waits for d, and fails if ctx has ended by then.
func pause(ctx context.Context, d time.Duration) error {
	delay.Sleep(ctx, d)
	return ctx.Err()
}

// awaitRest waits until a state has been idle and unchanged for a period, and returns it.
func awaitRest[T comparable](ctx context.Context, what string, interval, period time.Duration, read func() (state T, busy bool, err error)) (last T, err error) {
	since := time.Now()
	err = await(ctx, what, interval, func() (bool, error) {
		state, busy, err := read()
		if state != last || busy {
			last, since = state, time.Now()
		}
		return time.Since(since) > period, err
	})
	return last, err
}

// request sends an HTTP request without a body, and returns the body of a successful response.
func request(ctx context.Context, method, url string) ([]byte, error) {
	req, err := http.NewRequestWithContext(ctx, method, url, http.NoBody)
	if err != nil {
		return nil, err
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()

	body, err := io.ReadAll(resp.Body)
	if err == nil && resp.StatusCode >= http.StatusMultipleChoices {
		err = fmt.Errorf("%s %s: %s: %.300s", method, url, resp.Status, body)
	}
	return body, err
}

func millis(d time.Duration) float64 { return d.Seconds() * 1000 }

func micros(d time.Duration) float64 { return d.Seconds() * 1e6 }

func mebibytes(bytes int64) float64 { return float64(bytes) / mib }
