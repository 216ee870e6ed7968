//go:build integration

package node_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

// After concurrent topic and settings changes with nodes restarting, every partition has a leader,
// every replica has the settings in the metadata, and deleted topics hold no files or capacity.
func TestNodesConvergeAfterTopicChurn(t *testing.T) {
	t.Parallel()
	for seed := range uint64(8) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := nodetest.StartCluster(t, []int{1, 3}[seed%2])
				defer c.StopAll()
				churn(t, c, rand.New(rand.NewPCG(seed, 7)))
				time.Sleep(2 * time.Minute)
				checkAgainstMetadata(t, c)
			})
		})
	}
}

// churn makes random changes while nodes restart. All nodes are running when it returns.
func churn(t *testing.T, c *nodetest.Cluster, rng *rand.Rand) {
	c.Configure = func(cfg *node.Config) { cfg.Settings.SegmentEntries = 16 }
	count := c.Size()
	for range 12 {
		down := int32(0)
		if rng.IntN(3) > 0 {
			down = int32(1 + rng.IntN(count))
			if rng.IntN(2) == 0 {
				c.Stop(down)
			} else {
				c.Kill(down)
			}
			if count == 1 {
				c.StartAll()
				down = 0
			}
		}
		var all sync.WaitGroup
		for range 6 {
			at, name, kind, value, long := int32(1+rng.IntN(count)), fmt.Sprintf("t%d", rng.IntN(2)), rng.IntN(6), rng.IntN(9), rng.IntN(3)
			if at == down {
				at = at%int32(count) + 1
			}
			n := c.Node(at)
			all.Go(func() {
				ctx, cancel := context.WithTimeout(t.Context(), []time.Duration{time.Millisecond, 30 * time.Millisecond, 20 * time.Second}[long])
				defer cancel()
				topic, ok := n.Topics().ByName(name)
				switch {
				case kind == 0:
					_ = n.AlterNodes(ctx, int32(value%4), set(map[string]string{"message.max.bytes": fmt.Sprint(2000 + value)}))
				case !ok:
					_, _ = n.CreateTopic(ctx, nodetest.NewTopic(name, int32(1+value%3), int16(1+value%count)), false)
				case kind == 1:
					_ = n.DeleteTopic(ctx, topic)
				case kind == 2:
					_ = n.AlterTopic(ctx, topic, set(map[string]string{"max.message.bytes": fmt.Sprint(3000 + value)}))
				default:
					_ = n.AddPartitions(ctx, topic, int32(len(topic.Partitions)+1+value%2), nil, false)
				}
			})
		}
		all.Wait()
		if down >= 1 {
			if err := c.Start(down); err != nil {
				t.Fatal(err)
			}
		}
	}
}

// checkAgainstMetadata checks each node's replicas against its own view of the metadata.
func checkAgainstMetadata(t *testing.T, c *nodetest.Cluster) {
	for id, n := range c.All() {
		if err := n.Metadata().ConfirmRetrying(t.Context()); err != nil {
			t.Fatal(err)
		}
		local, view := 0, n.Topics()
		for _, topic := range view.All() {
			want := *node.PartitionSettings(n.Config.Settings.With(view.Settings(metadata.AllNodes)).With(view.Settings(n.NodeID())).ForTopic(topic.Settings))
			want.KeysRevision = topic.SettingsRevision
			for p := range topic.Partitions {
				if l := n.Leadership(topic, int32(p)); !l.Ready {
					t.Errorf("node %d: %s/%d has no leader", id, topic.Name, p)
				}
				placed, ok := n.Parts().LocalReplicas.Find(topic.ID, int32(p))
				if !ok || *placed.Settings() != want {
					t.Errorf("node %d: %s/%d has wrong settings", id, topic.Name, p)
				}
			}
			local += n.CountLocal(replicasOf(topic))
		}
		if left := n.Parts().Limit.Available(); left != n.PartitionsMax(n.NodeID())-local {
			t.Errorf("node %d: capacity = %d with %d local replicas and limit %d", id, left, local, n.PartitionsMax(n.NodeID()))
		}
		if files, err := n.Env.FS.List(n.Parts().Dir.GroupsDir()); err != nil || len(files) != local+1 {
			t.Errorf("node %d: group directories = %d, %v, want %d and the metadata group", id, len(files), err, local)
		}
	}
}

func replicasOf(topic *metadata.Topic) (all [][]int32) {
	for _, p := range topic.Partitions {
		all = append(all, p.Replicas)
	}
	return all
}
