//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"syscall"
	"time"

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

	pair      *pair  // started on first use
	kafkaJars string // their directory, once Kafka has been started
	// paymentClusters holds the clusters of the rows of maintenance, by subject.
	paymentClusters map[string]*paymentCluster
	// baselineCommit is the commit of cfg.baseline, if the session has built it.
	baselineCommit string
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
	if r.section != againstKafka && r.section != threeNodes && r.section != shares {
		if err := s.stopPair(); err != nil {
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

// oneNode returns the configuration of a single broker with the given settings.
func (s *session) oneNode(set ...string) brokerproc.ClusterConfig {
	return brokerproc.ClusterConfig{Binary: s.cfg.binary, Nodes: 1, Set: set}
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

// remove kills the nodes and deletes their data.
func (n *nodes) remove() error { return errors.Join(n.Close(), os.RemoveAll(n.dir)) }

func (n *nodes) endpoint() endpoint {
	e := endpoint{addrs: n.Addrs()}
	for i := range n.Nodes() {
		e.pids = append(e.pids, n.Node(i).PID())
	}
	return e
}

// endpoint is the addresses and processes of a cluster of either kind.
type endpoint struct {
	addrs []string
	pids  []int
}

func (e endpoint) dial() (*rawclient.Client, error) {
	return rawclient.Dial(e.addrs[0], rawclient.Options{Timeout: waitTimeout})
}

// createTopic creates a topic with a replica on every node, and waits until all partitions have a
// leader.
func (e endpoint) createTopic(ctx context.Context, name string, partitions int, configs map[string]string) (rawclient.Topic, error) {
	c, err := e.dial()
	if err != nil {
		return rawclient.Topic{}, err
	}
	defer func() { _ = c.Close() }()
	topic, err := c.CreateReplicatedTopic(name, int32(partitions), int16(len(e.addrs)), configs)
	if err != nil {
		return topic, err
	}
	return topic, await(ctx, "the leaders of "+name, scrapeInterval, func() (bool, error) {
		resp, err := c.Metadata(name)
		if err != nil || len(resp.Topics) != 1 {
			return false, err
		}
		led := 0
		for _, p := range resp.Topics[0].Partitions {
			if p.ErrorCode == 0 && p.Leader >= 0 {
				led++
			}
		}
		return led == partitions, nil
	})
}

func (e endpoint) deleteTopic(name string) error {
	c, err := e.dial()
	if err != nil {
		return err
	}
	defer func() { _ = c.Close() }()
	return c.DeleteTopic(name)
}

// settle waits until the brokers use at most a tenth of a core, so that their work on a created or
// deleted topic is over. It gives up after 20 s, since the next run then shows that cost.
func (e endpoint) settle(ctx context.Context) error {
	const window = 250 * time.Millisecond
	for range 20 * time.Second / window {
		used, err := e.cpuDuring(func() error { return pause(ctx, window) })
		if err != nil || used <= window/10 {
			return err
		}
	}
	return nil
}

// cpuDuring returns the CPU time that the brokers use while f runs.
func (e endpoint) cpuDuring(f func() error) (time.Duration, error) {
	before, err := cpuTime(e.pids)
	if err != nil {
		return 0, err
	}
	if err := f(); err != nil {
		return 0, err
	}
	after, err := cpuTime(e.pids)
	return after - before, err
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

func pause(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func millis(d time.Duration) float64 { return d.Seconds() * 1000 }

func micros(d time.Duration) float64 { return d.Seconds() * 1e6 }

func mebibytes(bytes int64) float64 { return float64(bytes) / mib }
