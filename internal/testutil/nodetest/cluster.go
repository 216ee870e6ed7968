package nodetest

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/cluster/peers"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/logtest"
	"github.com/oncemq/oncemq/internal/testutil/memnet"
)

// Cluster is several nodes, each with its own file system. It must run in a synctest bubble.
type Cluster struct {
	T   *testing.T
	Net *memnet.Network

	// Start reads these, so a test may change them for a stopped node.
	Founders  []string // peer addresses
	FS        []vfs.FS
	Boots     []byte // boot ID of each machine
	Configure func(*node.Config)
	Logs      []logtest.Buffer // if not nil, collects each node's log

	Clocks [7]SkewedClock

	mu    sync.Mutex
	Nodes []*Node // nil if stopped; written with mu held
}

// SkewedClock is a wall clock that a test can step.
type SkewedClock struct{ Ahead atomic.Int64 }

// Now implements raftgroup.Clock.
func (c *SkewedClock) Now() time.Time { return time.Now().Add(time.Duration(c.Ahead.Load())) }

// NewCluster returns a stopped cluster of count founders with empty disks.
func NewCluster(t *testing.T, count int) *Cluster {
	c := &Cluster{T: t, Net: memnet.New(), Nodes: make([]*Node, count), Boots: make([]byte, count)}
	for i := range count {
		c.Founders = append(c.Founders, fmt.Sprintf("node%d:9192", i+1))
		c.FS = append(c.FS, memfs.New())
	}
	return c
}

// StartCluster bootstraps a cluster. The test must call StopAll.
func StartCluster(t *testing.T, count int) *Cluster {
	t.Helper()
	return StartClusterWith(t, count, nil)
}

// StartClusterWith is StartCluster with Cluster.Configure set from the first start.
func StartClusterWith(t *testing.T, count int, configure func(*node.Config)) *Cluster {
	t.Helper()
	c := NewCluster(t, count)
	c.Configure = configure
	c.StartAll()
	return c
}

// StartAll starts all nodes at once.
func (c *Cluster) StartAll() {
	c.T.Helper()
	c.MustRestart(Numbers(0, len(c.Nodes))...)
}

// Start starts node i as a founder, and gives up after a minute.
func (c *Cluster) Start(i int) error {
	address := c.Founders[i]
	c.Net.Reconnect(address)
	cfg := Config
	cfg.Founders = c.Founders
	cfg.PeerAddress = address
	cfg.PeerListener = c.Net.Listen(address)
	cfg.Host = fmt.Sprintf("kafka%d", i+1)
	cfg.Port = 9092
	if c.Configure != nil {
		c.Configure(&cfg)
	}

	e := Env(c.T, c.FS[i], c.Boots[i])
	e.Dial = c.Net.Dialer(address)
	e.Clock = &c.Clocks[i]
	if c.Logs != nil {
		e.Logger = slog.New(slog.NewTextHandler(&c.Logs[i], nil))
	}
	return c.open(i, e, cfg)
}

func (c *Cluster) open(i int, e node.Env, cfg node.Config) error {
	showLogIfAsked(&e, i+1)
	ctx, cancel := context.WithTimeout(c.T.Context(), time.Minute)
	defer cancel()

	n, err := OpenWithMover(ctx, e, cfg)
	c.Set(i, n)
	return err
}

func showLogIfAsked(e *node.Env, name any) {
	if os.Getenv("NODE_TEST_LOG") != "" {
		e.Logger = slog.New(slog.NewTextHandler(os.Stderr, nil)).With("on", name)
	}
}

// NodeAt returns node i, or nil, while other goroutines may start and stop it.
func (c *Cluster) NodeAt(i int) *Node {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.Nodes[i]
}

// Set replaces node i and returns the previous one.
func (c *Cluster) Set(i int, n *Node) (before *Node) {
	c.mu.Lock()
	defer c.mu.Unlock()
	before, c.Nodes[i] = c.Nodes[i], n
	return before
}

// Stop closes node i without draining it.
func (c *Cluster) Stop(i int) {
	c.T.Helper()
	Close(c.T, c.Set(i, nil))
}

// StopAll stops all running nodes at once.
func (c *Cluster) StopAll() {
	c.T.Helper()
	var all sync.WaitGroup
	for i, n := range slices.Clone(c.Nodes) {
		if n != nil {
			all.Go(func() { c.Stop(i) })
		}
	}
	all.Wait()
}

// Kill simulates kill -9: the node's connections close, and its files stay as they are at that
// moment.
func (c *Cluster) Kill(i int) {
	c.T.Helper()
	c.Net.Isolate(c.Founders[i])
	n := c.Set(i, nil)
	c.FS[i] = c.FS[i].(*memfs.FS).KillClone()
	if err := n.Close(); err != nil {
		c.T.Logf("close of the killed node %d: %v", i+1, err)
	}
}

// PowerOff simulates a power loss: only part of the unsynced data survives.
func (c *Cluster) PowerOff(i int, rng *rand.Rand) {
	c.T.Helper()
	c.Net.Isolate(c.Founders[i])
	n := c.Set(i, nil)
	c.FS[i] = c.FS[i].(*memfs.FS).CrashClone(50, rng)
	c.Boots[i]++
	if err := n.Close(); err != nil {
		c.T.Logf("close of the powered-off node %d: %v", i+1, err)
	}
}

// RestartWith restarts all nodes with frequent checks, and with other settings on the first few.
func (c *Cluster) RestartWith(odd int, change func(*settings.Values)) {
	c.T.Helper()
	c.StopAll()
	c.Configure = func(cfg *node.Config) {
		cfg.Settings.RetentionInterval = time.Second
		cfg.Settings.ProducerExpiryInterval = time.Second
		if slices.Index(c.Founders, cfg.PeerAddress) < odd {
			change(&cfg.Settings)
		}
	}
	c.StartAll()
}

// CrashAll ends all processes at once. A power loss keeps only what was synced.
func (c *Cluster) CrashAll(powerLoss bool) {
	for _, address := range c.Founders {
		c.Net.Isolate(address)
	}

	for i := range c.Nodes {
		disk := c.FS[i].(*memfs.FS).CrashClone(0, nil)
		if c.Kill(i); powerLoss {
			c.FS[i] = disk
			c.Boots[i]++
		}
	}
}

// StartUnlessCorrupt starts nodes in the background. The result waits for them.
func (c *Cluster) StartUnlessCorrupt(nodes ...int) (wait func()) {
	var all sync.WaitGroup
	for _, i := range nodes {
		all.Go(func() {
			if err := c.Start(i); err != nil && !errors.Is(err, datadir.ErrCorrupt) {
				c.T.Errorf("node %d: %v", i+1, err)
			}
		})
	}
	return all.Wait
}

// Roles waits until the nodes have exchanged their status, and returns the indexes of the metadata
// leader and its two followers.
func (c *Cluster) Roles() (leader, follower, third int) {
	c.T.Helper()
	Advance(2 * peers.StatusInterval)
	leader = int(c.Nodes[0].Metadata().Leader()) - 1
	return leader, (leader + 1) % 3, (leader + 2) % 3
}

// StartAt starts node i, which may be the next new one, at a peer address and with seeds instead of
// the founder list. It returns what the node passes to Env.Fatal.
func (c *Cluster) StartAt(i int, address string, seeds ...string) (fatal <-chan error, err error) {
	c.mu.Lock()
	if i == len(c.Nodes) {
		c.Nodes = append(c.Nodes, nil)
		c.FS = append(c.FS, memfs.New())
		c.Boots = append(c.Boots, 0)
	}

	e := Env(c.T, c.FS[i], c.Boots[i])
	c.mu.Unlock()

	failed := make(chan error, 1)
	e.Dial = c.Net.Dialer(address)
	e.Clock = &c.Clocks[i]
	e.Fatal = func(err error) { failed <- err }

	c.Net.Reconnect(address)
	cfg := Config
	cfg.Host = fmt.Sprintf("kafka%d", i+1)
	cfg.Join = seeds
	cfg.PeerAddress = address
	cfg.PeerListener = c.Net.Listen(address)
	return failed, c.open(i, e, cfg)
}

// MustStartAt is StartAt for a start that must succeed.
func (c *Cluster) MustStartAt(i int, address string, seeds ...string) (fatal <-chan error) {
	c.T.Helper()
	fatal, err := c.StartAt(i, address, seeds...)
	if err != nil {
		c.T.Fatalf("node %d: %v", i+1, err)
	}
	return fatal
}

// MustRestart starts stopped nodes at once, since each may wait for the others.
func (c *Cluster) MustRestart(nodes ...int) {
	c.T.Helper()
	var all sync.WaitGroup
	for _, i := range nodes {
		all.Go(func() {
			if err := c.Start(i); err != nil {
				c.T.Errorf("node %d: %v", i+1, err)
			}
		})
	}
	if all.Wait(); c.T.Failed() {
		c.T.FailNow()
	}
}

// CopyOf returns a copy of node i's disk, with its unsynced data.
func (c *Cluster) CopyOf(i int) vfs.FS { return c.FS[i].(*memfs.FS).KillClone() }

// CopyTo returns a stopped cluster on copies of c's directories, at other addresses of c's network.
func (c *Cluster) CopyTo(prefix string) *Cluster {
	copies := &Cluster{T: c.T, Net: c.Net, Nodes: make([]*Node, len(c.Nodes)), Boots: slices.Clone(c.Boots)}
	for i := range c.Nodes {
		copies.Founders = append(copies.Founders, fmt.Sprintf("%s%d:9192", prefix, i+1))
		copies.FS = append(copies.FS, c.CopyOf(i))
	}
	return copies
}
