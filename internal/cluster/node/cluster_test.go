package node

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/bootstrap"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/offline"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/logtest"
	"github.com/oncemq/oncemq/internal/testutil/memnet"
)

// testCluster is several nodes, each with its own file system. It must run in a synctest bubble.
type testCluster struct {
	t         *testing.T
	net       *memnet.Network
	founders  []string
	fs        []vfs.FS
	mu        sync.Mutex
	nodes     []*Node // nil if stopped; written with mu held
	boots     []byte  // boot ID of each machine
	configure func(*Config)
	clocks    [7]skewedClock
	logs      []logtest.Buffer // if not nil, collects each node's log
}

// skewedClock is a wall clock that a test can step.
type skewedClock struct{ ahead atomic.Int64 }

func (c *skewedClock) Now() time.Time { return time.Now().Add(time.Duration(c.ahead.Load())) }

// startCluster bootstraps a cluster. The test must call stopAll.
func startCluster(t *testing.T, count int) *testCluster {
	t.Helper()
	return startClusterWith(t, count, nil)
}

func atVersion1(cfg *Config) { cfg.Version1 = true }

// startClusterWith is startCluster with testCluster.configure set from the first start.
func startClusterWith(t *testing.T, count int, configure func(*Config)) *testCluster {
	t.Helper()
	c := &testCluster{t: t, net: memnet.New(), fs: make([]vfs.FS, count), nodes: make([]*Node, count), boots: make([]byte, count)}
	c.configure = configure
	for i := range count {
		c.founders = append(c.founders, fmt.Sprintf("node%d:9192", i+1))
		c.fs[i] = memfs.New()
	}
	c.startAll()
	return c
}

func (c *testCluster) startAll() {
	c.t.Helper()
	var all sync.WaitGroup
	for i := range c.nodes {
		all.Go(func() {
			if err := c.start(i); err != nil {
				c.t.Errorf("node %d: %v", i+1, err)
			}
		})
	}
	all.Wait()
	if c.t.Failed() {
		c.t.FailNow()
	}
}

// start starts a node; i counts from 0.
func (c *testCluster) start(i int) error {
	address := c.founders[i]
	c.net.Reconnect(address)
	cfg := config
	cfg.Founders, cfg.PeerAddress, cfg.PeerListener = c.founders, address, c.net.Listen(address)
	cfg.Host, cfg.Port = fmt.Sprintf("kafka%d", i+1), 9092
	if c.configure != nil {
		c.configure(&cfg)
	}
	e := env(c.t, c.fs[i], c.boots[i])
	e.Dial, e.Clock = c.net.Dialer(address), &c.clocks[i]
	if c.logs != nil {
		e.Logger = slog.New(slog.NewTextHandler(&c.logs[i], nil))
	}
	if out, ok := os.LookupEnv("NODE_TEST_LOG"); ok && out != "" {
		e.Logger = slog.New(slog.NewTextHandler(io.Writer(os.Stderr), nil)).With("on", i+1)
	}
	ctx, cancel := context.WithTimeout(c.t.Context(), time.Minute)
	defer cancel()
	n, err := openWithMover(ctx, e, cfg)
	c.set(i, n)
	return err
}

// set replaces node i and returns the previous one.
func (c *testCluster) set(i int, n *Node) (before *Node) {
	c.mu.Lock()
	defer c.mu.Unlock()
	before, c.nodes[i] = c.nodes[i], n
	return before
}

func (c *testCluster) stop(i int) {
	c.t.Helper()
	closeNode(c.t, c.set(i, nil))
}

func (c *testCluster) stopAll() {
	c.t.Helper()
	var all sync.WaitGroup
	for i, n := range slices.Clone(c.nodes) {
		if n != nil {
			all.Go(func() { c.stop(i) })
		}
	}
	all.Wait()
}

// kill simulates kill -9: the node's connections close, and its files stay as they are at that
// moment.
func (c *testCluster) kill(i int) {
	c.t.Helper()
	c.net.Isolate(c.founders[i])
	n := c.set(i, nil)
	c.fs[i] = c.fs[i].(*memfs.FS).KillClone()
	if err := n.Close(); err != nil {
		c.t.Logf("close of the killed node %d: %v", i+1, err)
	}
}

// powerOff simulates a power loss: only part of the unsynced data survives.
func (c *testCluster) powerOff(i int, rng *rand.Rand) {
	c.t.Helper()
	c.net.Isolate(c.founders[i])
	n := c.set(i, nil)
	c.fs[i] = c.fs[i].(*memfs.FS).CrashClone(50, rng)
	c.boots[i]++
	if err := n.Close(); err != nil {
		c.t.Logf("close of the powered-off node %d: %v", i+1, err)
	}
}

// eventually waits up to a minute for a condition, and returns how long it waited.
func eventually(t testing.TB, what string, condition func() bool) time.Duration {
	t.Helper()
	start := time.Now()
	ticker := time.NewTicker(5 * time.Millisecond)
	defer ticker.Stop()
	for ; !condition(); <-ticker.C {
		if time.Since(start) > time.Minute {
			t.Fatalf("timed out waiting for: %s", what)
		}
	}
	return time.Since(start)
}

// awaitTopic waits until node i has a topic.
func (c *testCluster) awaitTopic(i int, name string) *metadata.Topic {
	c.t.Helper()
	var topic *metadata.Topic
	eventually(c.t, fmt.Sprintf("node %d sees %s", i+1, name), func() (ok bool) {
		topic, ok = c.nodes[i].Topics().ByName(name)
		return ok
	})
	return topic
}

// leader waits until all running nodes agree on a partition's leader, and returns its index.
func (c *testCluster) leader(topic *metadata.Topic, partition int32) int {
	c.t.Helper()
	var leader int32
	eventually(c.t, fmt.Sprintf("one leader of %s/%d", topic.Name, partition), func() bool {
		leader = -1
		for _, n := range c.nodes {
			if n == nil {
				continue
			}
			l := n.Leadership(topic, partition)
			if !l.Ready || leader != -1 && leader != l.Leader {
				return false
			}
			leader = l.Leader
		}
		return c.nodes[leader-1] != nil
	})
	return int(leader) - 1
}

func newTopic(name string, partitions int32, replication int16) NewTopic {
	return NewTopic{Name: name, Partitions: partitions, Replication: replication}
}

func (c *testCluster) create(i int, topic NewTopic) *metadata.Topic {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), 30*time.Second)
	defer cancel()
	created, err := c.nodes[i].CreateTopic(ctx, topic, false)
	if err != nil {
		c.t.Fatalf("create %s on node %d: %v", topic.Name, i+1, err)
	}
	return created
}

func TestBootstrapKeepsIdentityAcrossRestarts(t *testing.T) {
	t.Parallel()
	for _, count := range []int{1, 2, 3, 5} {
		t.Run(fmt.Sprint(count), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { testBootstrap(t, count) })
		})
	}
}

func testBootstrap(t *testing.T, count int) {
	c := startCluster(t, count)
	id := c.nodes[0].ClusterID()
	var blocks []batch.ProducerID
	for restart := range 3 {
		for i, n := range c.nodes {
			if n.ClusterID() != id || n.NodeID() != int32(i)+1 {
				t.Errorf("restart %d: node %d is node %d of cluster %s", restart, i+1, n.NodeID(), n.ClusterID())
			}
			blocks = append(blocks, producerID(t, n)>>32)
			eventually(t, "all brokers", func() bool { return len(n.Brokers()) == count })
		}
		c.stopAll()
		c.startAll()
	}
	c.stopAll()
	slices.Sort(blocks)
	if different := len(slices.Compact(slices.Clone(blocks))); different != len(blocks) {
		t.Errorf("producer ID blocks = %v, want no duplicates", blocks)
	}
}

// A stopped member's directory is intact, and offline.DiscardCorrupt rejects its replicated
// partitions.
func TestInspectClusterMember(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		c.create(0, newTopic("payments", 2, 3))
		c.stopAll()
		for i, fs := range c.fs {
			found, err := offline.Inspect(offlineEnv(fs, 0), config.Dir)
			if err != nil || len(found.Problems)+len(found.Warnings) > 0 || len(found.Groups) != 3 || found.Node != int32(i)+1 {
				t.Errorf("node %d: %+v, %v", i+1, found, err)
			}
			for _, g := range found.Groups {
				if !g.Opens || len(g.Findings)+len(g.Warnings) > 0 {
					t.Errorf("node %d: %+v", i+1, g)
				}
			}
		}
		log := filesOf(t, c.fs[0], 1, ".log")[0]
		rewriteFile(t, c.fs[0], log, func(b []byte) []byte { b[len(b)-1] ^= 1; return b })
		if lost, err := offline.DiscardCorrupt(offlineEnv(c.fs[0], 0), config.Dir, "payments", 0, confirmed, confirmed); err == nil {
			t.Errorf("DiscardCorrupt of a replicated partition = %+v, want an error", lost)
		}
	})
}

func TestTopicChangesReachAllNodes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		for i := range c.nodes {
			topic := c.create(i, newTopic(fmt.Sprintf("topic%d", i), 3, -1))
			for j, n := range c.nodes {
				seen := c.awaitTopic(j, topic.Name)
				for p := range int32(3) {
					if l := seen.Partitions[p].Replicas; len(l) != 3 {
						t.Errorf("replicas = %v, want 3", l)
					}
					if took := eventually(t, "a leader", func() bool { return n.Leadership(seen, p).Ready }); took > time.Second {
						t.Errorf("node %d learned the leader of %s/%d after %v, want at most 1s", j+1, seen.Name, p, took)
					}
				}
			}
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		for i, n := range c.nodes {
			topic := c.awaitTopic((i+1)%3, fmt.Sprintf("topic%d", i))
			if err := n.DeleteTopic(ctx, topic); err != nil {
				t.Error(err)
			}
			for _, other := range c.nodes {
				eventually(t, "deletion", func() bool { _, there := other.Topics().ByName(topic.Name); return !there })
			}
		}
		c.stopAll()
	})
}

// After the leader is killed, the new leader acknowledges retries with their original offsets.
func TestRetryAfterFailoverIsDeduplicated(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		topic := c.create(0, newTopic("payments", 1, 3))
		id := producerID(t, c.nodes[0])
		first := c.leader(topic, 0)
		for i := range int32(5) {
			if a := produceAt(t, c.nodes[first], topic, 0, id, i); a.Err != nil || int32(a.Base) != i {
				t.Fatalf("batch %d: %+v", i, a)
			}
		}
		c.kill(first)
		next := c.leader(topic, 0)
		for i := range int32(5) {
			if a := produceAt(t, c.nodes[next], topic, 0, id, i); a.Err != nil || int32(a.Base) != i {
				t.Errorf("retry of batch %d: %+v", i, a)
			}
		}
		if err := c.start(first); err != nil {
			t.Fatal(err)
		}
		c.stopAll()
	})
}

// produceAt produces a single-record batch with acks=all and returns the result.
func produceAt(t testing.TB, n *Node, topic *metadata.Topic, partition int32, id batch.ProducerID, sequence int32) partition.Ack {
	t.Helper()
	p, ok := n.Partition(topic.ID, partition)
	if !ok {
		t.Fatalf("node %d has no replica of %s/%d", n.NodeID(), topic.Name, partition)
	}
	d := make(done, 1)
	s := submission(t, id, batch.Sequence(sequence), d)
	s.Acks = -1
	if err := p.Submit(s); err != nil {
		t.Fatal(err)
	}
	return <-d
}

// At version 1, a founder does not start on an emptied disk or without its founder list.
func TestFounderRejectsWrongDataDirectory(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := startClusterWith(t, 3, atVersion1)
		c.stop(2)
		whole := c.fs[2]
		if _, err := Open(t.Context(), env(t, whole, 1), config); !errors.Is(err, bootstrap.ErrFounders) {
			t.Errorf("start without founders: %v, want ErrFounders", err)
		}
		c.fs[2] = memfs.New()
		if err := c.start(2); !errors.Is(err, bootstrap.ErrEmptied) {
			t.Errorf("start on an emptied disk: %v, want ErrEmptied", err)
		}
		c.fs[2] = whole
		if err := c.start(2); err != nil {
			t.Error(err)
		}
		c.stopAll()
	})
}

// Open waits for a majority until its context ends.
func TestStartWaitsForMajority(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		c.stopAll()
		if err := c.start(0); !errors.Is(err, context.DeadlineExceeded) {
			t.Fatalf("start without a majority: %v, want a timeout", err)
		}
		c.startAll()
		c.stopAll()
	})
}

// A waiting start logs the missing peers after 1 s and then every 10 s.
func TestStartLogsMissingPeers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		c.stopAll()
		c.logs = make([]logtest.Buffer, 3)
		if err := c.start(0); !errors.Is(err, context.DeadlineExceeded) {
			t.Fatalf("start without a majority: %v, want a timeout", err)
		}
		logs := c.logs[0].String()
		if n := strings.Count(logs, `not_connected="node2:9192, node3:9192"`); n != 6 {
			t.Errorf("logged %d times in a minute, want 6:\n%s", n, logs)
		}
		c.startAll()
		c.stopAll()
		if strings.Contains(c.logs[1].String(), "waiting") {
			t.Errorf("a start with all peers up logged a wait:\n%s", c.logs[1].String())
		}
	})
}
