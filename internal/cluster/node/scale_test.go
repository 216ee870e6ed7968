//go:build integration

package node_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/leadership"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

// metadataFollower returns a node that does not lead the metadata group, once all nodes have registered.
func metadataFollower(c *nodetest.Cluster) *nodetest.Node {
	c.T.Helper()
	nodetest.Eventually(c.T, "a metadata leader", func() bool { return c.Node(1).Metadata().Leader() != 0 })
	n := c.Node(nodetest.NthNode(int(c.Node(1).Metadata().Leader()), c.Size()))
	nodetest.Eventually(c.T, "all registrations", func() bool { return len(n.Brokers()) == c.Size() })

	// A follower may register before the other one connects to it, and new partitions avoid such a node.
	nodetest.Eventually(c.T, "all nodes are available", func() bool {
		return !slices.ContainsFunc(n.Brokers(), func(b metadata.Broker) bool { return !n.Available(b.ID) })
	})
	return n
}

// concurrently calls f for 0 to n-1, all at once, and reports the errors.
func concurrently(t *testing.T, n int, f func(i int) error) {
	t.Helper()
	errs := make([]error, n)
	var all sync.WaitGroup
	for i := range n {
		all.Go(func() { errs[i] = f(i) })
	}
	all.Wait()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// Topics that are planned before any of them is in the metadata are still spread over the nodes.
func TestConcurrentTopicsAreBalanced(t *testing.T) {
	nodetest.InCluster(t, 3, func(t *testing.T, c *nodetest.Cluster) {
		n := metadataFollower(c)
		if _, err := n.CreateTopic(t.Context(), nodetest.NewTopic("validated", 1, 1), true); err != nil {
			t.Fatal(err)
		}
		commands := make([]*metadata.CreateTopic, 12)
		concurrently(t, len(commands), func(i int) (err error) {
			commands[i], err = n.PlanTopic(nodetest.NewTopic(fmt.Sprint("topic", i), 1, 1))
			return err
		})
		concurrently(t, len(commands), func(i int) error {
			defer n.RemovePending(commands[i].Name, 0)
			return n.ProposePartitions(t.Context(), commands[i].ID, commands[i].Partitions, commands[i])
		})
		got := map[int32]int{}
		for _, topic := range n.Topics().All() {
			got[topic.Partitions[0].Replicas[0]]++
		}
		if want := map[int32]int{1: 4, 2: 4, 3: 4}; !maps.Equal(got, want) {
			t.Errorf("partitions by node = %v, want %v", got, want)
		}
		if n.PendingRanges() > 0 {
			t.Errorf("pending partitions = %v, want none", n.PendingRanges())
		}
	})
}

// A peer serves 64 calls of a node at a time, and the node's lease needs one of them. Virtual time
// passes only if a call is rejected and retried.
func TestConcurrentChangesShareMetadataRounds(t *testing.T) {
	nodetest.InCluster(t, 3, func(t *testing.T, c *nodetest.Cluster) {
		n := metadataFollower(c)
		topic := c.Create(n.NodeID(), nodetest.NewTopic("payments", 1, 1))
		began := time.Now()
		concurrently(t, 1000, func(i int) error {
			if i%2 == 0 {
				return n.AddPartitions(t.Context(), topic, 2, nil, true)
			}
			_, err := n.CreateTopic(t.Context(), nodetest.NewTopic("orders", 1, 1), true)
			return err
		})
		if took := time.Since(began); took >= 50*time.Millisecond {
			t.Errorf("validation took %v, want no retried call", took)
		}
	})
}

// The partitions that remain when a request times out must not all be transferred at once.
func TestElectLeaderAfterTimeoutTransfersNothing(t *testing.T) {
	nodetest.InCluster(t, 3, func(t *testing.T, c *nodetest.Cluster) {
		topic := c.Create(1, node.NewTopic{Name: "payments", Assignment: [][]int32{{1, 2, 3}}})
		nodetest.Advance(2 * leadership.RebalanceDelay)
		if err := c.Node(1).Transfer(1, 2); err != nil {
			t.Fatal(err)
		}
		nodetest.Advance(leadership.TransferTimeout)
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if err := c.Node(2).ElectLeader(ctx, topic, 0); !errors.Is(err, context.Canceled) {
			t.Errorf("ElectLeader = %v, want context.Canceled", err)
		}
		nodetest.Advance(leadership.TransferTimeout)
		if leader := c.Leader(topic, 0); leader != 2 {
			t.Errorf("leader = %d, want 2", leader)
		}
	})
}

// Clients learn why a change timed out, but not how the calls to the peers failed.
func TestTimeoutWithoutAMajorityHasAMessageForClients(t *testing.T) {
	nodetest.InCluster(t, 3, func(t *testing.T, c *nodetest.Cluster) {
		n := metadataFollower(c)
		defer c.Net.Freeze(c.Address(n.NodeID()))()
		for _, x := range []struct {
			timeout time.Duration
			want    string
		}{
			{100 * time.Millisecond, "timed out: metadata leader is unavailable: a majority of the nodes must be available"},
			{10 * time.Second, "timed out: no metadata leader: a majority of the nodes must be available"},
		} {
			ctx, cancel := context.WithTimeout(t.Context(), x.timeout)
			_, err := n.CreateTopic(ctx, nodetest.NewTopic("payments", 1, 1), false)
			cancel()
			if got, _ := errcode.Message(errcode.OfChange(err), err); got != x.want {
				t.Errorf("message = %q, want %q", got, x.want)
			}
		}
	})
}

func TestConcurrentlyAddedPartitionsAreBalanced(t *testing.T) {
	nodetest.InCluster(t, 3, func(t *testing.T, c *nodetest.Cluster) {
		n := metadataFollower(c)

		// Each topic is on all nodes. Otherwise its new partition would avoid the topic's own node, and
		// the balance would depend on the order of the calls.
		topics := make([]*metadata.Topic, 6)
		for i := range topics {
			topics[i] = c.Create(n.NodeID(), nodetest.NewTopic(fmt.Sprint("topic", i), 3, 1))
		}
		commands := make([]*metadata.AddPartitions, len(topics))
		concurrently(t, len(topics), func(i int) (err error) {
			commands[i], err = n.PlanPartitions(topics[i], 4, nil)
			return err
		})
		got := map[int32]int{}
		for _, command := range commands {
			got[command.Partitions[0][0]]++
			n.RemovePending(command.Name, command.From)
		}
		if want := map[int32]int{1: 2, 2: 2, 3: 2}; !maps.Equal(got, want) {
			t.Errorf("new partitions by node = %v, want %v", got, want)
		}
		concurrently(t, len(topics), func(i int) error { return n.AddPartitions(t.Context(), topics[i], 4, nil, i%2 == 0) })
		if n.PendingRanges() > 0 {
			t.Errorf("pending partitions = %v, want none", n.PendingRanges())
		}
	})
}
