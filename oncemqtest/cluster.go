package oncemqtest

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/tools/localcluster"
)

// waitTimeout limits each wait for the cluster. Waits take milliseconds unless a fault prevents
// progress.
const waitTimeout = time.Minute

var errTimeout = fmt.Errorf("timed out after %v", waitTimeout)

// Cluster is a running cluster of one or more nodes, which are numbered by node ID, from 1.
//
// Its methods may be called from any goroutine, and wait for at most a minute. A method that fails,
// for example on an unknown node ID, marks the test as failed with t.Errorf and returns zero
// values. It panics instead if there is no test to fail: on a cluster from [New], or after the
// test's end.
type Cluster struct {
	local *localcluster.Cluster
	// helper is t.Helper, so that a failure is reported at the line that called the method.
	helper func()

	mu sync.Mutex
	t  testing.TB // nil without a running test
}

// Start starts a cluster and returns when it serves clients, or ends the test with t.Fatalf. The
// cluster is closed when the test and its subtests have finished. If the test has failed, the last
// 64 KiB of the brokers' log are added to its output.
func Start(t testing.TB, options ...Option) *Cluster {
	t.Helper()
	log := new(logTail)
	c := &Cluster{t: t, helper: t.Helper}
	if err := c.start(slog.New(slog.NewTextHandler(log, nil)), options); err != nil {
		logBrokers(t, log)
		t.Fatalf("%v", err)
	}
	t.Cleanup(func() {
		t.Helper()
		if err := c.Close(); err != nil {
			t.Errorf("%v", err)
		}
		c.mu.Lock()
		c.t = nil
		c.mu.Unlock()
		if t.Failed() {
			logBrokers(t, log)
		}
	})
	return c
}

func logBrokers(t testing.TB, log *logTail) {
	t.Helper()
	if text := log.String(); text != "" {
		t.Logf("oncemqtest: broker log:\n%s", text)
	}
}

// New is [Start] for code without a testing.TB, such as TestMain or an example. The brokers' log is
// discarded. The caller must call [Cluster.Close].
func New(options ...Option) (*Cluster, error) {
	c := &Cluster{helper: func() {}}
	if err := c.start(nil, options); err != nil {
		return nil, err
	}
	return c, nil
}

func (c *Cluster) start(logger *slog.Logger, options []Option) (err error) {
	cfg := localcluster.Config{Nodes: 1, Settings: map[string]string{}, NoSync: true, Logger: logger}
	for _, o := range options {
		if o.apply != nil {
			o.apply(&cfg)
		}
	}
	if err := localcluster.CheckNodes(cfg.Nodes); err != nil {
		return fmt.Errorf("oncemqtest: %w", err)
	}
	ctx, cancel := context.WithTimeoutCause(context.Background(), waitTimeout, errTimeout)
	defer cancel()
	if c.local, err = localcluster.Start(ctx, cfg); err != nil {
		return fmt.Errorf("oncemqtest: %w", err)
	}
	return nil
}

// Close kills all nodes and removes their data. It returns an error if the data cannot be removed,
// or if a node has failed on its own, for example after a disk error. Later calls return the first
// result. A cluster from [Start] needs it only before a deferred check for leaked goroutines, which
// runs before the test's cleanup.
func (c *Cluster) Close() error {
	if err := c.local.Close(); err != nil {
		return fmt.Errorf("oncemqtest: %w", err)
	}
	return nil
}

// Addrs returns the nodes' addresses as HOST:PORT, for a client's bootstrap servers. The address of
// node n is at index n-1, and does not change when the node restarts.
func (c *Cluster) Addrs() []string { return c.local.Addrs() }

// BootstrapServers returns [Cluster.Addrs] separated by commas, as a value for bootstrap.servers.
func (c *Cluster) BootstrapServers() string { return strings.Join(c.Addrs(), ",") }

// call runs the body of an exported method, with a context that limits its waits, and reports its
// error. method names the call.
func (c *Cluster) call(method string, body func(context.Context) error) {
	c.helper()
	ctx, cancel := context.WithTimeoutCause(context.Background(), waitTimeout, errTimeout)
	defer cancel()
	err := body(ctx)
	if err == nil {
		return
	}
	c.mu.Lock() // keeps the test from ending before it has the error
	defer c.mu.Unlock()
	if c.t == nil {
		panic(fmt.Errorf("oncemqtest: %s: %w", method, err))
	}
	c.t.Errorf("oncemqtest: %s: %v", method, err)
}
