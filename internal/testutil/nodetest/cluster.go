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
	// Configure, if not nil, changes the configuration at each Start.
	Configure func(*node.Config)

	// Each of these has the element of node 1 first. Tests reach them through access.go.
	founders []string // peer addresses
	disks    []vfs.FS
	boots    []byte
	logs     []logtest.Buffer // nil until CollectLogs
	clocks   [7]SkewedClock

	mu    sync.Mutex
	nodes []*Node // nil if stopped
}

// SkewedClock is a wall clock that a test can step.
type SkewedClock struct{ Ahead atomic.Int64 }

// Now implements raftgroup.Clock.
func (c *SkewedClock) Now() time.Time { return time.Now().Add(time.Duration(c.Ahead.Load())) }

// NewCluster returns a stopped cluster of count founders with empty disks.
func NewCluster(t *testing.T, count int) *Cluster {
	c := &Cluster{T: t, Net: memnet.New(), nodes: make([]*Node, count), boots: make([]byte, count)}
	for i := range count {
		c.founders = append(c.founders, fmt.Sprintf("node%d:9192", i+1))
		c.disks = append(c.disks, memfs.New())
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

// InCluster is InBubble with a cluster of count nodes, which it starts and stops.
func InCluster(t *testing.T, count int, test func(*testing.T, *Cluster)) {
	InClusterWith(t, count, nil, test)
}

// InClusterWith is InCluster with Cluster.Configure set from the first start.
func InClusterWith(t *testing.T, count int, configure func(*node.Config), test func(*testing.T, *Cluster)) {
	InBubble(t, func(t *testing.T) {
		c := StartClusterWith(t, count, configure)
		defer c.StopAll()
		test(t, c)
	})
}

// StartAll starts all nodes at once.
func (c *Cluster) StartAll() {
	c.T.Helper()
	c.MustRestart(c.IDs()...)
}

// Start starts a node as a founder, and gives up after a minute.
func (c *Cluster) Start(id int32) error {
	address := c.Address(id)
	c.Net.Reconnect(address)
	cfg := Config
	if address != "" {
		cfg.Founders = c.founders
		cfg.PeerAddress = address
		cfg.PeerListener = c.Net.Listen(address)
	}
	cfg.Host = fmt.Sprintf("kafka%d", id)
	cfg.Port = 9092
	if c.Configure != nil {
		c.Configure(&cfg)
	}

	e := Env(c.T, c.Disk(id), c.Boot(id))
	e.Dial = c.Net.Dialer(address)
	e.Clock = c.Clock(id)
	if c.logs != nil {
		e.Logger = slog.New(slog.NewTextHandler(c.Log(id), nil))
	}
	return c.open(id, e, cfg)
}

func (c *Cluster) open(id int32, e node.Env, cfg node.Config) error {
	showLogIfAsked(&e, id)
	ctx, cancel := context.WithTimeout(c.T.Context(), time.Minute)
	defer cancel()

	n, err := OpenWithMover(ctx, e, cfg)
	c.Set(id, n)
	return err
}

func showLogIfAsked(e *node.Env, name any) {
	if os.Getenv("NODE_TEST_LOG") != "" {
		e.Logger = slog.New(slog.NewTextHandler(os.Stderr, nil)).With("on", name)
	}
}

// Stop closes a node without draining it.
func (c *Cluster) Stop(id int32) {
	c.T.Helper()
	Close(c.T, c.Set(id, nil))
}

// StopAll stops all running nodes at once.
func (c *Cluster) StopAll() {
	c.T.Helper()
	var all sync.WaitGroup
	for id, n := range c.All() {
		if n != nil {
			all.Go(func() { c.Stop(id) })
		}
	}
	all.Wait()
}

// Kill simulates kill -9: the node's connections close, and its files stay as they are at that
// moment.
func (c *Cluster) Kill(id int32) {
	c.T.Helper()
	c.Net.Isolate(c.Address(id))
	n := c.Set(id, nil)
	c.SetDisk(id, c.Disk(id).(*memfs.FS).KillClone())
	if err := n.Close(); err != nil {
		c.T.Logf("close of the killed node %d: %v", id, err)
	}
}

// PowerOff simulates a power loss: only part of the unsynced data survives.
func (c *Cluster) PowerOff(id int32, rng *rand.Rand) {
	c.T.Helper()
	c.Net.Isolate(c.Address(id))
	n := c.Set(id, nil)
	c.SetDisk(id, c.Disk(id).(*memfs.FS).CrashClone(50, rng))
	c.Reboot(id)
	if err := n.Close(); err != nil {
		c.T.Logf("close of the powered-off node %d: %v", id, err)
	}
}

// RestartWith restarts all nodes with frequent checks, and with other settings on the first few.
func (c *Cluster) RestartWith(odd int, change func(*settings.Values)) {
	c.T.Helper()
	c.StopAll()
	c.Configure = func(cfg *node.Config) {
		cfg.Settings.RetentionInterval = time.Second
		cfg.Settings.ProducerExpiryInterval = time.Second
		if slices.Index(c.founders, cfg.PeerAddress) < odd {
			change(&cfg.Settings)
		}
	}
	c.StartAll()
}

// CrashAll ends all processes at once. A power loss keeps only what was synced.
func (c *Cluster) CrashAll(powerLoss bool) {
	for _, address := range c.founders {
		c.Net.Isolate(address)
	}

	for _, id := range c.IDs() {
		disk := c.Disk(id).(*memfs.FS).CrashClone(0, nil)
		if c.Kill(id); powerLoss {
			c.SetDisk(id, disk)
			c.Reboot(id)
		}
	}
}

// StartUnlessCorrupt starts nodes in the background. The result waits for them.
func (c *Cluster) StartUnlessCorrupt(nodes ...int32) (wait func()) {
	var all sync.WaitGroup
	for _, id := range nodes {
		all.Go(func() {
			if err := c.Start(id); err != nil && !errors.Is(err, datadir.ErrCorrupt) {
				c.T.Errorf("node %d: %v", id, err)
			}
		})
	}
	return all.Wait
}

// Roles waits until the nodes have exchanged their status, and returns the IDs of the metadata
// leader and its two followers.
func (c *Cluster) Roles() (leader, follower, third int32) {
	c.T.Helper()
	Advance(2 * peers.StatusInterval)
	leader = int32(c.Node(1).Metadata().Leader())
	follower, third = OtherTwo(leader)
	return leader, follower, third
}

// StartAt starts a node, which may be the next new one, at a peer address and with seeds instead of
// the founder list. It returns what the node passes to Env.Fatal.
func (c *Cluster) StartAt(id int32, address string, seeds ...string) (fatal <-chan error, err error) {
	c.mu.Lock()
	if int(id) == len(c.nodes)+1 {
		c.nodes = append(c.nodes, nil)
		c.disks = append(c.disks, memfs.New())
		c.boots = append(c.boots, 0)
	}

	e := Env(c.T, c.Disk(id), c.Boot(id))
	c.mu.Unlock()

	failed := make(chan error, 1)
	e.Dial = c.Net.Dialer(address)
	e.Clock = c.Clock(id)
	e.Fatal = func(err error) { failed <- err }

	c.Net.Reconnect(address)
	cfg := Config
	cfg.Host = fmt.Sprintf("kafka%d", id)
	cfg.Join = seeds
	cfg.PeerAddress = address
	cfg.PeerListener = c.Net.Listen(address)
	return failed, c.open(id, e, cfg)
}

// MustStartAt is StartAt for a start that must succeed.
func (c *Cluster) MustStartAt(id int32, address string, seeds ...string) (fatal <-chan error) {
	c.T.Helper()
	fatal, err := c.StartAt(id, address, seeds...)
	if err != nil {
		c.T.Fatalf("node %d: %v", id, err)
	}
	return fatal
}

// MustRestart starts stopped nodes at once, since each may wait for the others.
func (c *Cluster) MustRestart(nodes ...int32) {
	c.T.Helper()
	var all sync.WaitGroup
	for _, id := range nodes {
		all.Go(func() {
			if err := c.Start(id); err != nil {
				c.T.Errorf("node %d: %v", id, err)
			}
		})
	}
	if all.Wait(); c.T.Failed() {
		c.T.FailNow()
	}
}

// CopyOf returns a copy of a node's disk, with its unsynced data.
func (c *Cluster) CopyOf(id int32) vfs.FS { return c.Disk(id).(*memfs.FS).KillClone() }

// CopyTo returns a stopped cluster on copies of c's directories, at other addresses of c's network.
func (c *Cluster) CopyTo(prefix string) *Cluster {
	copies := &Cluster{T: c.T, Net: c.Net, nodes: make([]*Node, c.Size()), boots: slices.Clone(c.boots)}
	for _, id := range c.IDs() {
		copies.founders = append(copies.founders, fmt.Sprintf("%s%d:9192", prefix, id))
		copies.disks = append(copies.disks, c.CopyOf(id))
	}
	return copies
}
