//go:build integration

package partialfailure

import (
	"context"
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/testutil/waittest"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

const (
	nodeCount = 3
	// waitTimeout limits every wait for a condition. It only ends hangs, so it is generous.
	waitTimeout = 60 * time.Second
	// pollInterval is the time between two checks of a condition.
	pollInterval = 50 * time.Millisecond
	// failureLogLines is how much of each node's log a failed test prints.
	failureLogLines = 40
)

var (
	binaryFlag = flag.String("binary", "", "faultbroker binary to test instead of building one")
	buildDir   string
)

func TestMain(m *testing.M) {
	var err error
	if buildDir, err = os.MkdirTemp("", "oncemq-partialfailure-"); err != nil {
		fmt.Fprintln(os.Stderr, "partialfailure:", err)
		os.Exit(1)
	}
	defer os.RemoveAll(buildDir)
	m.Run()
}

var binary = sync.OnceValues(func() (string, error) {
	if *binaryFlag != "" {
		return *binaryFlag, nil
	}
	return brokerproc.BuildWithDiskFaults(context.Background(), buildDir)
})

// cluster is three broker processes with faulty disks and links. Its methods fail the test on an
// error, so only the test's goroutine may call them, except where noted.
type cluster struct {
	*brokerproc.Cluster
	t *testing.T
}

// newCluster returns a cluster whose nodes have not started. settings are NAME=VALUE. The nodes are
// killed when the test ends.
func newCluster(t *testing.T, settings ...string) *cluster {
	t.Helper()
	path, err := binary()
	if err != nil {
		t.Fatal(err)
	}
	const reserve = "disk.reserve.bytes="
	if !slices.ContainsFunc(settings, func(s string) bool { return strings.HasPrefix(s, reserve) }) {
		settings = append(slices.Clip(settings), reserve+"1048576")
	}
	c := &cluster{t: t}
	c.Cluster, err = brokerproc.NewCluster(brokerproc.ClusterConfig{
		Binary: path, Dir: t.TempDir(), Nodes: nodeCount, Links: true, DiskFaults: true, Set: settings,
	})
	c.Must(err)
	t.Cleanup(func() {
		if err := c.Close(); err != nil {
			t.Error(err)
		}
		if !t.Failed() {
			return
		}
		for node := range nodeCount {
			lines := strings.SplitAfter(c.Log(node), "\n")
			t.Logf("end of the log of node %d:\n%s", node, strings.Join(lines[max(len(lines)-failureLogLines, 0):], ""))
		}
	})

	// A leader rightly resigns if its real disk stalls, but the tests expect only their own faults.
	for _, disk := range c.Disks {
		c.Must(disk.KeepInPageCache())
	}
	return c
}

// startCluster returns a cluster whose nodes are ready.
func startCluster(t *testing.T, settings ...string) *cluster {
	t.Helper()
	c := newCluster(t, settings...)
	c.StartAll()
	return c
}

// others returns all nodes but one.
func others(node int) []int { return []int{(node + 1) % nodeCount, (node + 2) % nodeCount} }

// Must fails the test if err is not nil.
func (c *cluster) Must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

// Await waits until check returns nil. After waitTimeout it fails with the last error.
func (c *cluster) Await(what string, check func() error) {
	c.t.Helper()
	waittest.Poller{Interval: pollInterval, Timeout: waitTimeout}.Await(c.t, what, check)
}

// StartAll starts all nodes and waits until they are ready.
func (c *cluster) StartAll() {
	c.t.Helper()
	for node := range nodeCount {
		c.Must(c.Start(node))
	}
	for node := range nodeCount {
		c.AwaitNodeReady(node)
	}
}

// AwaitNodeReady waits until a node's /readyz returns 200.
func (c *cluster) AwaitNodeReady(node int) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), waitTimeout)
	defer cancel()
	_, err := c.Node(node).AwaitReady(ctx)
	c.Must(err)
}

// AwaitExit waits until a node exits and returns its exit code.
func (c *cluster) AwaitExit(node int) int {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), waitTimeout)
	defer cancel()
	code, err := c.Node(node).Wait(ctx)
	c.Must(err)
	return code
}

// Stop sends SIGTERM to a node, which must exit with 0.
func (c *cluster) Stop(node int) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), waitTimeout)
	defer cancel()
	if code, err := c.Node(node).Terminate(ctx); err != nil || code != 0 {
		c.t.Fatalf("node %d after SIGTERM: exit code %d, %v; want 0", node, code, err)
	}
}

// Dial returns a connection to a node, which is closed when the test ends.
func (c *cluster) Dial(node int) *rawclient.Client {
	c.t.Helper()
	conn, err := rawclient.Dial(c.Addr(node), rawclient.Options{Timeout: waitTimeout})
	c.Must(err)
	c.t.Cleanup(func() { _ = conn.Close() })
	return conn
}

// metric returns the sum of a node's series with the given name and labels, each NAME="VALUE".
func (c *cluster) metric(node int, name string, labels []string) (float64, error) {
	ctx, cancel := context.WithTimeout(c.t.Context(), waitTimeout)
	defer cancel()
	metrics, err := c.Node(node).Metrics(ctx)
	if err != nil {
		return 0, err
	}
	sum, found := metrics.Sum(name, labels...)
	if !found {
		return 0, fmt.Errorf("node %d has no series %s%v", node, name, labels)
	}
	return sum, nil
}

// Metric returns the sum of a node's series with the given name and labels, each NAME="VALUE".
// There must be at least one.
func (c *cluster) Metric(node int, name string, labels ...string) float64 {
	c.t.Helper()
	value, err := c.metric(node, name, labels)
	c.Must(err)
	return value
}

// AwaitMetric waits until Metric would return want.
func (c *cluster) AwaitMetric(node int, want float64, name string, labels ...string) {
	c.t.Helper()
	c.Await(fmt.Sprintf("%s%v = %v on node %d", name, labels, want, node), func() error {
		value, err := c.metric(node, name, labels)
		if err == nil && value != want {
			err = fmt.Errorf("value is %v", value)
		}
		return err
	})
}

// Log returns the output of all processes of a node so far.
func (c *cluster) Log(node int) string {
	c.t.Helper()
	text, err := os.ReadFile(c.Config(node).Data + ".log")
	c.Must(err)
	return string(text)
}

// AwaitLog waits until a node's Log contains text.
func (c *cluster) AwaitLog(node int, text string) {
	c.t.Helper()
	c.Await(fmt.Sprintf("a log line on node %d", node), func() error {
		if !strings.Contains(c.Log(node), text) {
			return fmt.Errorf("no line contains %q", text)
		}
		return nil
	})
}
