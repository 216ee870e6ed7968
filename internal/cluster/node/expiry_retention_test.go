//go:build integration

package node_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/cluster/peers"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

// putOldRecord stores a record, and waits until a retention of one second deletes it.
func putOldRecord(t *testing.T, n *nodetest.Node, topic *metadata.Topic) {
	t.Helper()
	b, acked := record.Append(make([]byte, batch.HeaderSize), 0, nil, []byte("v")), make(nodetest.Acks, 1)
	header := batch.PutHeader(b, 1, time.Now().UnixMilli())
	nodetest.Submit(t, n, topic, &partition.Submission{Batch: b, Header: header, Done: acked, Acks: -1})
	if a := <-acked; a.Err != nil {
		t.Fatal(a.Err)
	}
	nodetest.Advance(30 * time.Second)
}

func checkAfterRetention(t *testing.T, n *nodetest.Node, topic *metadata.Topic, want ...batch.Offset) {
	t.Helper()
	if p, _ := n.Partition(topic.ID, 0); !p.Status().Ready {
		t.Fatalf("node %d does not lead", n.NodeID())
	}
	n.ApplyRetention()
	nodetest.Advance(time.Second)
	nodetest.CheckStored(t, n, topic, want...)
}

// Nodes that join with a shorter retention do not outvote the first one. A cluster-wide setting
// overrides the static ones of all nodes.
func TestJoinedNodesDoNotOutvoteAStaticRetention(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		c := nodetest.StartClusterWith(t, 1, func(cfg *node.Config) { cfg.Settings.Retention = -1 })
		defer c.StopAll()
		var n *nodetest.Node
		short := settings.Defaults().With(map[string]string{"log.retention.ms": "1000"})
		for id := range int32(2) {
			joined := c.Launch(memfs.New(), node.Config{PeerAddress: fmt.Sprintf("joined%d:9192", id), Join: c.Founders(), Settings: short})
			defer joined.Stop()
			n = joined.WantNode(id + 2)
		}
		topic, err := n.CreateTopic(t.Context(), node.NewTopic{Name: "payments", Assignment: [][]int32{{3, 2, 1}}}, false)
		if err != nil {
			t.Fatal(err)
		}
		putOldRecord(t, n, topic)
		checkAfterRetention(t, n, topic, 0)
		alterBrokers(t, n, "log.retention.ms", "1000")
		checkAfterRetention(t, n, topic)
	})
}

// The only node whose cleanup policy keeps all records leaves, and the default of the others still
// deletes nothing. The leader logs why, and a policy that is set applies.
func TestDefaultDoesNotReplaceTheRetentionOfANodeThatIsGone(t *testing.T) {
	t.Parallel()
	decommission := func(t *testing.T, c *nodetest.Cluster) {
		if err := c.Node(1).Admin.ChangeNodeState(t.Context(), 3, "", metadata.NodeDecommissioning); err != nil {
			t.Fatal(err)
		}
		nodetest.Eventually(t, "the removal", func() bool {
			node, _ := c.Node(1).Topics().Node(3)
			return node.State == metadata.NodeRemoved
		})
	}
	for name, test := range map[string]struct {
		leave func(*testing.T, *nodetest.Cluster)
		log   string
	}{
		"dead":           {func(*testing.T, *nodetest.Cluster) {}, `settings_of="node 3"`},
		"decommissioned": {decommission, `settings_of="former nodes"`},
		"replaced": {func(_ *testing.T, c *nodetest.Cluster) {
			c.SetDisk(3, memfs.New())
			c.MustRestart(3)
		}, `settings_of="former nodes"`},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				byDefault := func(cfg *node.Config) { cfg.Settings.Retention, cfg.Settings.OffsetsReplication = time.Second, 2 }
				c := nodetest.StartClusterWith(t, 3, func(cfg *node.Config) {
					if byDefault(cfg); cfg.PeerAddress == "node3:9192" {
						cfg.Settings.CleanupPolicy = ""
					}
				})
				defer c.StopAll()
				topic := c.CreateOn("payments", nil, 1, 2)
				putOldRecord(t, c.Node(1), topic)
				c.Kill(3)
				c.Configure = byDefault
				test.leave(t, c)
				if err := c.Node(1).AlterNodes(t.Context(), metadata.AllNodes, metadata.Change{Replace: true}); err != nil {
					t.Fatal(err)
				}
				c.CollectLogs()
				c.Stop(1)
				c.Stop(2)
				c.MustRestart(1, 2)
				nodetest.Advance(10 * time.Second)
				leader := c.Leader(topic, 0)
				checkAfterRetention(t, c.Node(leader), topic, 0)
				if !strings.Contains(c.Log(leader).String(), test.log) {
					t.Errorf("the leader has not logged %s:\n%s", test.log, c.Log(leader).String())
				}

				alterBrokers(t, c.Node(leader), "log.cleanup.policy", "delete")
				checkAfterRetention(t, c.Node(leader), topic)
			})
		})
	}
}

// A retention that is reverted deletes nothing, even if a check has already approved the deletion.
func TestRevertedRetentionDeletesNothing(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"retention.ms", "retention.bytes"} {
		synctest.Test(t, func(t *testing.T) {
			c := nodetest.StartCluster(t, 1)
			defer c.StopAll()
			n, topic := c.Node(1), c.CreateOn("payments", map[string]string{name: "0"}, 1)
			nodetest.PutKeys(t, n, topic, 0, 1, []byte("v"))
			nodetest.Advance(time.Second)
			if err := n.AlterTopic(t.Context(), topic, metadata.Change{Unset: []string{name}}); err != nil {
				t.Fatal(err)
			}
			p, _ := n.Partition(topic.ID, 0)
			p.ApplyRetention(1)
			nodetest.Advance(time.Second)
			nodetest.CheckStored(t, n, topic, 0)
		})
	}
}

// A peer whose clock is ahead does not make a recent deletion look old, even as the only peer: a
// producer that outlived the topic continues in its successor.
func TestRecreationWithAPeersClockAhead(t *testing.T) {
	nodetest.InCluster(t, 3, func(t *testing.T, c *nodetest.Cluster) {
		c.Roles()
		n, topic := c.Node(1), c.CreateOn("payments", nil, 1)
		id := nodetest.ProducerID(t, n)
		c.Kill(3)
		if err := deleteAndAwait(t.Context(), n, topic); err != nil {
			t.Fatal(err)
		}
		c.Clock(2).Ahead.Store(int64(8 * day))
		nodetest.Advance(2 * peers.StatusAgeMax)
		if a := nodetest.ProduceAt(t, n, c.CreateOn("payments", nil, 1), 0, id, 5); a.Err != nil {
			t.Errorf("the surviving producer: %+v", a)
		}
	})
}
