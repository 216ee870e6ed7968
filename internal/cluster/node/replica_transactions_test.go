package node_test

import (
	"errors"
	"maps"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/base/fields"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/leadercall"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/cluster/peers"
	"github.com/oncemq/oncemq/internal/kafka/txn"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

func TestTransactionsTopicFollowsSettings(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		c := nodetest.StartClusterWith(t, 3, func(cfg *node.Config) {
			cfg.Settings = cfg.Settings.With(map[string]string{
				"transaction.state.log.num.partitions": "4", "transaction.state.log.replication.factor": "2",
				"transaction.state.log.min.isr": "3", "transaction.state.log.segment.bytes": "100000",
			})
		})
		defer c.StopAll()
		n := c.Node(1)
		if _, err := n.InternalTopic(t.Context(), metadata.TransactionsTopic); !errors.Is(err, txn.ErrDisabled) || n.Topics().HasTransactions() {
			t.Errorf("TransactionsTopic = %v, want %v", err, txn.ErrDisabled)
		}
		topic := nodetest.EnableTransactions(t, n)
		want := metadata.Settings{
			"retention.ms": "-1", "retention.bytes": "-1", "segment.bytes": "100000", "max.message.bytes": "33554432", "min.insync.replicas": "2",
		}
		if len(topic.Partitions) != 4 || topic.Partitions[0].ReplicationFactor() != 2 || !maps.Equal(topic.Settings, want) || !topic.Internal() {
			t.Errorf("topic = %+v, want 4 partitions with 2 replicas and %v", topic, want)
		}
		if err := n.DeleteTopic(t.Context(), topic); !errors.Is(err, metadata.ErrInvalidName) {
			t.Errorf("DeleteTopic = %v, want %v", err, metadata.ErrInvalidName)
		}
		err := n.AlterNodes(t.Context(), metadata.AllNodes, metadata.Change{Unset: []string{settings.TransactionsSetting}})
		if _, found := n.InternalTopic(t.Context(), metadata.TransactionsTopic); errors.Join(err, found) != nil || n.Topics().TransactionsEnabled() || !n.Topics().HasTransactions() {
			t.Errorf("after turning transactions off: %v, %v; want the topic to stay", err, found)
		}
	})
}

func TestTransactionalIDsExpireByTheLongestSetting(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		c := nodetest.StartClusterWith(t, 3, func(cfg *node.Config) {
			cfg.Settings.TransactionalIDExpiration = time.Hour
		})
		defer c.StopAll()
		c.Stop(3)
		c.Configure = func(cfg *node.Config) { cfg.Settings.TransactionalIDExpiration = 3 * time.Hour }
		if err := c.Start(3); err != nil {
			t.Fatal(err)
		}
		c.Stop(3)
		nodetest.Advance(5 * time.Second)
		if cutoff, err := c.Node(1).TransactionExpiryCutoff(t.Context()); err != nil || time.Since(cutoff).Round(time.Minute) != 3*time.Hour {
			t.Errorf("cutoff = %v ago, %v, want 3 hours", time.Since(cutoff), err)
		}
	})
}

func TestRecoveryWarnsOfTornTransactions(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		c := nodetest.StartClusterWith(t, 3, func(cfg *node.Config) { cfg.Settings.TransactionsPartitions = 1 })
		defer c.StopAll()
		m := c.WithPartitionOn(2, 3)
		m.Stop(3)
		nodetest.Advance(5 * time.Second)
		for _, want := range []bool{false, true} {
			if r, err := c.Node(1).Admin.PlanRecovery(t.Context(), nodetest.Lose(3)); err != nil || r.TearsTransactions != want {
				t.Errorf("PlanRecovery = %+v, %v, want TearsTransactions = %t", r, err, want)
			}
			nodetest.EnableTransactions(t, c.Node(1))
		}
	})
}

func TestLeaderCallMessagesAreRelayed(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		const kind = leadercall.Transactions
		received := make(chan leadercall.Route, 10)
		hubs := make(chan *leadercall.Hub, 3)

		// A message is only its route, and node 3 sends one back.
		c := nodetest.StartClusterWith(t, 3, func(cfg *node.Config) {
			hub := leadercall.NewHub()
			hub.Handle(kind, leadercall.ReadRoute, func(message []byte) error {
				route := leadercall.ReadRoute(fields.NewReader(message))
				received <- route
				if route.Target == 3 {
					hub.Send(2, kind, leadercall.Route{Sender: 3, Target: 2}.AppendTo(nil))
				}
				return nil
			})
			cfg.Calls = hub
			hubs <- hub
		})
		defer c.StopAll()

		sender := <-hubs
		for sender.Self() != 2 {
			sender = <-hubs
		}

		for _, link := range []string{"up", "down"} {
			nodetest.Advance(5*time.Second + 2*peers.StatusInterval)
			sent := sender.Send(3, kind, leadercall.Route{Sender: 2, Target: 3}.AppendTo(nil))
			nodetest.Advance(time.Second)
			if !sent || len(received) != 2 || (<-received).Sender != 2 || (<-received).Sender != 3 {
				t.Fatalf("with the link %s: sent = %t, want a message from node 2 and one from node 3", link, sent)
			}
			if link == "up" {
				linkFaults["both ways"](c, c.Address(2), c.Address(3))
			}
		}
	})
}
