package node_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/cluster/peers"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

func deleteAndAwait(ctx context.Context, n *nodetest.Node, topic *metadata.Topic) error {
	return errors.Join(n.DeleteTopic(ctx, topic), n.AwaitDeletions(ctx))
}

// When the deletion of a topic, or the creation of its successor, has been acknowledged, an
// isolated node accepts no more writes to it, not even in the moment when it rejoins.
func TestDeletionWaitsForAnIsolatedNode(t *testing.T) {
	t.Parallel()
	for name, replace := range map[string]func(c *nodetest.Cluster, nodeID int32, topic *metadata.Topic){
		"deletion": func(c *nodetest.Cluster, nodeID int32, topic *metadata.Topic) {
			if err := deleteAndAwait(c.T.Context(), c.Node(nodeID), topic); err != nil {
				c.T.Fatal(err)
			}
		},
		"creation after a deletion that timed out": func(c *nodetest.Cluster, nodeID int32, topic *metadata.Topic) {
			ctx, cancel := context.WithTimeout(c.T.Context(), time.Second)
			defer cancel()
			if err := deleteAndAwait(ctx, c.Node(nodeID), topic); !errors.Is(err, context.DeadlineExceeded) {
				c.T.Fatalf("deletion: %v, want a timeout", err)
			}
			c.CreateOn(topic.Name, nil, nodeID)
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := nodetest.StartCluster(t, 3)
				defer c.StopAll()
				leader, follower, _ := c.Roles()
				n, topic := c.Node(follower), c.CreateOn("payments", nil, follower)
				id := nodetest.ProducerID(t, n)
				c.Net.Isolate(c.Address(follower))
				if a := nodetest.ProduceAt(t, n, topic, 0, id, 0); a.Err != nil {
					t.Fatalf("within the lease: %v", a.Err)
				}
				replace(c, leader, topic)
				if a := nodetest.ProduceAt(t, n, topic, 0, id, 1); !errors.Is(a.Err, raftgroup.ErrNotLeader) || n.Stats().MetadataCurrent {
					t.Errorf("write to the deleted topic: %+v", a)
				}
				if n.Leased() {
					t.Error("the node that has missed the deletion would commit offsets without a confirmation")
				}
				c.Net.Reconnect(c.Address(follower))
				nodetest.Eventually(t, "a new lease", n.Leased)
				if !n.MetadataStale(1) {
					t.Error("a replica of the deleted topic that is still open would accept writes")
				}
			})
		})
	}
}

// A creation must not follow a deletion that its barrier has not covered, because a node with a
// lease could then take the deleted topic for the new one.
func TestCreationDoesNotOvertakeTheBarrier(t *testing.T) {
	nodetest.InCluster(t, 3, func(t *testing.T, c *nodetest.Cluster) {
		leader, follower, third := c.Roles()
		n, spec := c.Node(leader), node.NewTopic{Name: "payments", Assignment: [][]int32{{leader}}}
		first := c.Create(leader, spec)
		c.Net.Isolate(c.Address(third))
		if err := n.DeleteTopic(t.Context(), first); err != nil {
			t.Fatal(err)
		}
		delayed := make(chan error, 1)
		go func() {
			_, err := c.Node(follower).CreateTopic(t.Context(), spec, false)
			delayed <- err
		}()
		nodetest.Advance(time.Second) // the creation now waits at the barrier
		second := &metadata.CreateTopic{Name: spec.Name, ID: metadata.ID{2}, Partitions: spec.Assignment, Rules: n.Rules()}
		if err := errors.Join(n.Execute(t.Context(), second), n.DeleteTopic(t.Context(), node.Planned(second, n.Topics()))); err != nil {
			t.Fatal(err)
		}
		if err := <-delayed; !errors.Is(err, metadata.ErrTopicExists) {
			t.Fatalf("delayed creation: %v, want ErrTopicExists", err)
		}
		c.Create(follower, spec)
	})
}

// Deleting and creating a topic again waits for no lease while all nodes respond.
func TestDeletionIsQuickWithAllNodesUp(t *testing.T) {
	nodetest.InCluster(t, 3, func(t *testing.T, c *nodetest.Cluster) {
		c.Roles()
		for i := range 6 {
			start := time.Now()
			if err := deleteAndAwait(t.Context(), c.Node(nodetest.NthNode(i, 3)), c.CreateOn("payments", nil, nodetest.NthNode(i, 3))); err != nil {
				t.Fatal(err)
			}
			for _, n := range c.All() {
				if _, exists := n.Topics().ByName("payments"); exists {
					t.Errorf("node %d still has the topic", n.NodeID())
				}
			}
			if took := time.Since(start); took >= peers.StatusInterval {
				t.Errorf("round %d took %v of virtual time", i, took)
			}
		}
	})
}

// A deletion does not wait for the fsync of a batch on another node. That batch precedes the deletion
// even if it is acknowledged later, and nothing that is sent after the deletion shares its result.
func TestBatchStalledAcrossDeletionStaysInItsTopic(t *testing.T) {
	nodetest.InCluster(t, 3, func(t *testing.T, c *nodetest.Cluster) {
		leader, follower, _ := c.Roles()
		var stall atomic.Bool
		c.Stop(follower)
		c.SetDisk(follower, errfs.Wrap(c.Disk(follower), nodetest.OnOp(func(op errfs.Op) {
			if op.Kind == errfs.OpSyncData && stall.Swap(false) {
				<-time.After(8 * time.Second)
			}
		})))
		nodetest.MustSucceed(t, c.Start(follower))
		n, old := c.Node(follower), c.CreateOn("payments", nil, follower)
		id := nodetest.ProducerID(t, n)
		nodetest.MustSucceed(t, nodetest.ProduceAt(t, n, old, 0, id, 0).Err)
		replica, _ := n.Partition(old.ID, 0)
		stall.Store(true)
		stalled := make(nodetest.Acks, 1)
		nodetest.Submit(t, n, old, nodetest.Submission(t, id, 1, stalled))
		synctest.Wait()
		nodetest.MustSucceed(t, deleteAndAwait(t.Context(), c.Node(leader), old))
		created := c.CreateOn("payments", nil, leader)
		if len(stalled) > 0 {
			t.Fatalf("the batch did not stall: %+v", <-stalled)
		}
		for _, sequence := range []batch.Sequence{1, 2} { // a retry and a new batch
			late := make(nodetest.Acks, 1)
			if replica.Submit(nodetest.Submission(t, id, sequence, late)) == nil && (<-late).Err == nil {
				t.Errorf("the deleted topic accepted sequence %d", sequence)
			}
		}
		if a := <-stalled; a.Err != nil || a.Base != 1 {
			t.Errorf("stalled batch = %+v, want offset 1 of the deleted topic", a)
		}
		if a := nodetest.ProduceAt(t, c.Node(leader), created, 0, id, 2); a.Err != nil || a.Base != 0 {
			t.Errorf("next batch = %+v, want offset 0 of the new topic", a)
		}
	})
}

// The HTTP API chooses the partition of an idempotency key under a lease.
func TestNoLeaseOutlastsTheAdditionOfPartitionsInTopicScope(t *testing.T) {
	nodetest.InCluster(t, 3, func(t *testing.T, c *nodetest.Cluster) {
		leader, _, third := c.Roles()
		topic := c.CreateOn("payments", map[string]string{"dedup.by": "header", "dedup.scope": "topic"}, leader)
		c.Net.Isolate(c.Address(third))

		nodetest.MustSucceed(t, c.Node(leader).AddPartitions(t.Context(), topic, 2, [][]int32{{leader}}, false))
		if c.Node(third).Leased() {
			t.Error("a node that lacks the new partition still holds its lease")
		}
	})
}
