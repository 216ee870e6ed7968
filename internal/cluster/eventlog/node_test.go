package eventlog_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/base/loglimit"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/logtest"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

func TestMetadataChangesAreLoggedButNotReplayed(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		var logs logtest.Buffer
		fs := memfs.New()
		n := nodetest.OpenWithLog(t, fs, nodetest.Config, &logs)
		logs.Take()
		check := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		set := func(name, value string) metadata.Change { return metadata.Change{Set: metadata.Settings{name: value}} }
		topic, gone := nodetest.Create(t, n, "payments", 2), nodetest.Create(t, n, "gone", 1)
		check(n.AddPartitions(t.Context(), topic, 3, nil, false))
		check(n.AlterTopic(t.Context(), topic, set("retention.ms", "1000")))
		check(n.AlterTopic(t.Context(), topic, set("retention.ms", "1000"))) // no change
		check(n.AlterNodes(t.Context(), metadata.AllNodes, set("message.max.bytes", "5000")))
		check(n.AlterNodes(t.Context(), 1, set("message.max.bytes", "6000")))
		check(n.DeleteTopic(t.Context(), gone))
		logtest.WantOnly(t, logs.Take(),
			`"topic created" topic=payments topic_id=`,
			`partitions=1 replication_factor=1`,
			`"partitions added" topic=payments partitions=3 previous_partitions=2`,
			`"topic config changed" topic=payments config=retention.ms value=1000 previous=(default)`,
			`"broker config changed" node=all config=message.max.bytes value=5000 previous=(default)`,
			`"broker config changed" node=1 config=message.max.bytes value=6000 previous=(default)`,
			`"topic deleted" topic=gone topic_id=`)

		nodetest.Close(t, n)
		n = nodetest.OpenWithLog(t, fs, nodetest.Config, &logs)
		defer nodetest.Close(t, n)
		nodetest.Advance(time.Minute)
		logtest.WantOnly(t, logs.Take())
		check(n.AlterTopic(t.Context(), topic, metadata.Change{Unset: []string{"retention.ms"}}))
		check(n.AlterNodes(t.Context(), 1, set("message.max.bytes", "7000")))
		logtest.WantOnly(t, logs.Take(), "value=(default) previous=1000", "value=7000 previous=6000")
	})
}

func TestFailoverAndQuorumLossAreLogged(t *testing.T) {
	nodetest.InCluster(t, 3, func(t *testing.T, c *nodetest.Cluster) {
		c.StopAll()
		c.CollectLogs()
		c.Configure = func(cfg *node.Config) { cfg.Settings.LeaderBalance = false }
		c.StartAll()
		// logged returns the new lines of some nodes after things have settled.
		logged := func(nodes ...int32) (log string) {
			nodetest.Advance(2 * loglimit.Interval)
			for _, id := range nodes {
				log += c.Log(id).Take()
			}
			return log
		}
		start := func(id int32) {
			if err := c.Start(id); err != nil {
				t.Fatal(err)
			}
		}
		logtest.WantCounts(t, logged(1, 2, 3), map[string]int{"metadata leader changed": 3, "quorum": 0})
		topic := c.Create(1, node.NewTopic{Name: "payments", Partitions: -1, Replication: -1, Assignment: [][]int32{{1, 2, 3}}})
		logtest.WantOnly(t, logged(1, 2, 3), "topic created", "topic created", "topic created")

		c.Kill(1)
		leader := c.Leader(topic, 0)
		follower := nodetest.ThirdNode(1, leader)
		epoch := c.Node(leader).Leadership(topic, 0).Epoch
		logtest.WantCounts(t, logged(2, 3), map[string]int{
			fmt.Sprintf(`"partition leader changed" topic=payments partition=0 leader=%d leader_epoch=%d previous_leader=1`, leader, epoch): 2,
			`WARN msg="ISR shrank" topic=payments partition=0 isr=2,3 removed=1`:                                                            1,
			"ISR": 1, "peer is down": 2, "peer connection lost": 2, "quorum": 0,
		})

		c.Kill(follower)
		unreachable := fmt.Sprintf("replicas=1,2,3 unreachable=1,%d", follower)
		logtest.WantCounts(t, logged(leader), map[string]int{
			`WARN msg="metadata quorum lost" ` + unreachable:                             1,
			`WARN msg="partition quorum lost" topic=payments partition=0 ` + unreachable: 1,
		})

		start(follower)
		logtest.WantCounts(t, logged(leader), map[string]int{"connected to peer": 1, "metadata quorum regained": 1, "partition quorum regained": 1})
		logged(1, follower)
		start(1)
		logtest.WantCounts(t, logged(2, 3), map[string]int{`"ISR expanded" topic=payments partition=0 isr=1,2,3 added=1`: 1, "WARN": 0})
		logtest.WantCounts(t, logged(1), map[string]int{"topic": 0, "WARN": 0})

		if err := c.Node(1).DeleteTopic(t.Context(), topic); err != nil {
			t.Fatal(err)
		}
		logtest.WantOnly(t, logged(1, 2, 3), "topic deleted", "topic deleted", "topic deleted")
	})
}
