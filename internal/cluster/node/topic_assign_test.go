package node_test

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/cluster/peers"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

// startLimitedCluster starts three nodes, of which the third can hold limit replicas.
func startLimitedCluster(t *testing.T, limit int) *nodetest.Cluster {
	c := nodetest.StartCluster(t, 3)
	c.StopAll()
	c.Configure = func(cfg *node.Config) {
		if cfg.PeerAddress == c.Address(3) {
			cfg.PartitionsMax = limit
		}
	}
	c.StartAll()
	synctest.Wait()
	return c
}

// The partition limit of every node that would hold a replica counts, also while that node is down.
func TestPartitionLimitOfPeerIsEnforced(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		c := startLimitedCluster(t, 4)
		defer c.StopAll()
		n := c.Node(1)
		topic := c.Create(2, nodetest.NewTopic("fits", 3, 3))
		wantRejected := func(what string, err error) {
			t.Helper()
			if !errors.Is(err, metadata.ErrInvalidPartitions) || !strings.Contains(err.Error(), "2, but node 3 can open only 1 more") {
				t.Errorf("%s: %v, want the limit of node 3", what, err)
			}
		}
		for range 2 {
			for _, validateOnly := range []bool{true, false} {
				_, err := n.CreateTopic(t.Context(), nodetest.NewTopic("more", 2, 3), validateOnly)
				wantRejected("three replicas", err)
				_, err = n.CreateTopic(t.Context(), node.NewTopic{Name: "more", Assignment: [][]int32{{3}, {3}}}, validateOnly)
				wantRejected("manual assignment", err)
				wantRejected("added partitions", n.AddPartitions(t.Context(), topic, 5, nil, validateOnly))
			}
			if c.Node(3) != nil {
				c.Create(1, nodetest.NewTopic("elsewhere", 9, 2))
				c.Stop(3)
				nodetest.Advance(2 * peers.StatusAgeMax)
			}
		}
		if got := n.Topics().Loads()[3].Replicas; got != 3 {
			t.Errorf("replicas on node 3 = %d, want 3", got)
		}
	})
}

// Concurrent requests to one node fill a peer exactly to its limit.
func TestConcurrentCreationsFillPeerToItsLimit(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		c := startLimitedCluster(t, 8)
		defer c.StopAll()
		var created atomic.Int32
		var all sync.WaitGroup
		for i := range 12 {
			all.Go(func() {
				if _, err := c.Node(1).CreateTopic(t.Context(), nodetest.NewTopic(fmt.Sprint("topic", i), 1, 3), false); err == nil {
					created.Add(1)
				} else if !errors.Is(err, metadata.ErrInvalidPartitions) {
					t.Error(err)
				}
			})
		}
		if all.Wait(); created.Load() != 8 {
			t.Errorf("created %d topics, want 8", created.Load())
		}
	})
}

// The partition limit holds under concurrent requests and after a restart. Rejected requests use up
// no capacity.
func TestPartitionLimitIsEnforced(t *testing.T) {
	t.Parallel()
	fs := memfs.New()
	limited := nodetest.Config
	limited.PartitionsMax = 8
	wantRejected := func(n *nodetest.Node, partitions int32) {
		t.Helper()
		for _, validateOnly := range []bool{true, false} {
			if _, err := n.CreateTopic(t.Context(), node.NewTopic{Name: "more", Partitions: partitions, Replication: -1}, validateOnly); !errors.Is(err, metadata.ErrInvalidPartitions) {
				t.Errorf("create %d more partitions: %v, want ErrInvalidPartitions", partitions, err)
			}
		}
	}
	n := nodetest.OpenWith(t, fs, limited)
	var all sync.WaitGroup
	for range 32 {
		all.Go(func() {
			_, err := n.CreateTopic(t.Context(), node.NewTopic{Name: "one", Partitions: 3, Replication: -1}, false)
			if err != nil && !errors.Is(err, metadata.ErrTopicExists) && !errors.Is(err, metadata.ErrInvalidPartitions) {
				t.Error(err)
			}
		})
	}
	all.Wait()
	wantRejected(n, 6)
	if _, err := n.CreateTopic(t.Context(), node.NewTopic{Name: "dry", Partitions: 5, Replication: -1}, true); err != nil {
		t.Error(err)
	}
	nodetest.Create(t, n, "two", 4)
	wantRejected(n, 2)
	nodetest.Close(t, n)
	n = nodetest.OpenWith(t, fs, limited)
	defer nodetest.Close(t, n)
	wantRejected(n, 2)
	nodetest.Create(t, n, "three", 1)
	wantRejected(n, 1)
	if topics := n.Topics().All(); len(topics) != 3 {
		t.Errorf("topics = %d, want 3", len(topics))
	}
}

// A canceled caller starts no creation. Otherwise a request with ten thousand topics would keep
// creating them after it has timed out.
func TestCreateTopicWithCanceledContext(t *testing.T) {
	t.Parallel()
	n := nodetest.Open(t, memfs.New(), 1)
	defer nodetest.Close(t, n)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := n.CreateTopic(ctx, node.NewTopic{Name: "late", Partitions: 1, Replication: -1}, false); !errors.Is(err, context.Canceled) {
		t.Error(err)
	}
	nodetest.Create(t, n, "after", 1)
	if _, ok := n.Topics().ByName("late"); ok {
		t.Error("topic was created despite the canceled context")
	}
}

// syncGate is a file system whose fsyncs block while gate is locked.
type syncGate struct {
	vfs.FS
	gate sync.RWMutex
}

func (g *syncGate) Create(name string) (vfs.File, error) { return g.wrap(g.FS.Create(name)) }

func (g *syncGate) Open(name string) (vfs.File, error) { return g.wrap(g.FS.Open(name)) }

func (g *syncGate) wrap(f vfs.File, err error) (vfs.File, error) {
	if err != nil {
		return nil, err
	}
	return &gatedFile{f, g}, nil
}

type gatedFile struct {
	vfs.File
	fs *syncGate
}

func (f *gatedFile) SyncData() error {
	f.fs.gate.RLock()
	defer f.fs.gate.RUnlock()
	return f.File.SyncData()
}

// Of two concurrent creations of a topic, the rejected one releases its reservation, even if its
// caller has already given up.
func TestRejectedTopicReleasesReservation(t *testing.T) {
	t.Parallel()
	fs := &syncGate{FS: memfs.New()}
	n := nodetest.OpenWith(t, fs, nodetest.Config)
	defer nodetest.Close(t, n)
	before := n.Parts().Limit.Available()
	taken := func(topics int) {
		t.Helper()
		for deadline := time.Now().Add(30 * time.Second); n.Parts().Limit.Available() != before-3*topics; runtime.Gosched() {
			if time.Now().After(deadline) {
				t.Fatalf("capacity was %d and is %d, want a reservation for %d topics", before, n.Parts().Limit.Available(), topics)
			}
		}
	}
	fs.gate.Lock()
	first, second := make(chan error, 1), make(chan error, 1)
	ctx, cancel := context.WithCancel(t.Context())
	go func() {
		_, err := n.CreateTopic(t.Context(), node.NewTopic{Name: "x", Partitions: 3, Replication: -1}, false)
		first <- err
	}()
	taken(1)
	go func() {
		_, err := n.CreateTopic(ctx, node.NewTopic{Name: "x", Partitions: 3, Replication: -1}, false)
		second <- err
	}()
	taken(2)
	cancel()
	if err := <-second; !errors.Is(err, context.Canceled) {
		t.Errorf("second CreateTopic = %v, want context.Canceled", err)
	}
	fs.gate.Unlock()
	if err := <-first; err != nil && !errors.Is(err, metadata.ErrTopicExists) {
		// either one may be rejected
		t.Fatal(err)
	}
	taken(1)
	nodetest.DeleteTopic(t, n, "x")
	taken(0)
}

// DeleteTopic returns at its deadline even while another topic change is blocked.
func TestDeleteTopicHonorsDeadline(t *testing.T) {
	t.Parallel()
	fs := &syncGate{FS: memfs.New()}
	n := nodetest.OpenWith(t, fs, nodetest.Config)
	defer nodetest.Close(t, n)
	topic, before := nodetest.Create(t, n, "x", 1), n.Parts().Limit.Available()
	fs.gate.Lock()
	created, deleted := make(chan error, 1), make(chan error, 1)
	go func() {
		_, err := n.CreateTopic(t.Context(), node.NewTopic{Name: "y", Partitions: 1, Replication: -1}, false)
		created <- err
	}()
	for n.Parts().Limit.Available() == before {
		runtime.Gosched()
	}
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
	defer cancel()
	go func() { deleted <- n.DeleteTopic(ctx, topic) }()
	select {
	case err := <-deleted:
		if !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("DeleteTopic = %v, want a timeout", err)
		}
	case <-time.After(30 * time.Second):
		t.Error("DeleteTopic is blocked by the creation of another topic")
	}
	fs.gate.Unlock()
	if err := <-created; err != nil {
		t.Error(err)
	}
}

func TestPartitionLimitsLogTheLargestHolder(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		c := nodetest.NewCluster(t, 1)
		c.CollectLogs()
		c.Configure = func(cfg *node.Config) { cfg.PartitionsMax = 5 }
		c.StartAll()
		defer c.StopAll()

		for _, name := range []string{"load1", "load-b", "load2"} {
			c.Create(1, nodetest.NewTopic(name, 1, 1))
		}
		c.Create(1, nodetest.NewTopic("payments", 2, 1))

		n, orders := c.Node(1), nodetest.NewTopic("orders", 2, 1)
		_, nodeFull := n.CreateTopic(t.Context(), orders, false)
		clusterWithRoom := func(free int) error {
			return node.CheckClusterLimit(n.Node, orders, n.Topics(), metadata.Loads{1: {Leaders: metadata.PartitionsMax - free}})
		}
		if err := clusterWithRoom(2); err != nil {
			t.Errorf("the cluster's last partitions: %v", err)
		}

		for limit, err := range map[string]error{"replicas on a node": nodeFull, "partitions of a cluster": clusterWithRoom(1)} {
			if !errors.Is(err, metadata.ErrInvalidPartitions) || !strings.Contains(err.Error(), "delete unused topics") {
				t.Errorf("%s: error = %v, want ErrInvalidPartitions with the remedy", limit, err)
			}

			synctest.Wait()
			if c.Log(1).Count(limit+`" claimant=orders largest_holder=load* held=3 total=5`) != 1 {
				t.Errorf("%s: want one line with the largest holder; log:\n%s", limit, c.Log(1).String())
			}
		}
	})
}
