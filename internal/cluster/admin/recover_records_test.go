//go:build integration

package admin_test

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/cluster/peercall"
	"github.com/oncemq/oncemq/internal/cluster/survey"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/txn"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

// olderRelease is a node whose peers lack the calls for idempotency keys.
type olderRelease struct{ *nodetest.Node }

func (r olderRelease) Call(ctx context.Context, node int32, method uint8, request []byte) ([]byte, error) {
	if method == peercall.UnappliedKeys || method == peercall.AppliedKeys {
		return nil, errors.New("unknown method")
	}
	return r.Node.Call(ctx, node, method, request)
}

// Node 1 stores more keys than fit in one call, and crashes before it replicates them. The first and
// the last are sent again to partition 1. Node 1 then survives the other replicas of partition 0.
func TestRecoveryListsTheKeysThatItStoresTwice(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		const last = survey.KeysMax + 10
		c := nodetest.StartCluster(t, 5)
		defer c.StopAll()
		topic := c.Create(1, node.NewTopic{
			Name: "payments", Assignment: [][]int32{{1, 2, 3}, {4, 5, 2}},
			Settings: map[string]string{"dedup.by": "key", "dedup.scope": "topic"},
		})
		crashed := c.Leader(topic, 0)
		followers := slices.DeleteFunc([]int32{1, 2, 3}, func(id int32) bool { return id == crashed })
		nodetest.MustSucceed(t, (<-c.SubmitTo(crashed, topic, 0, nodetest.KeyedBatch(0), nil)).Err)
		nodetest.Advance(3 * time.Second)

		c.Stop(followers[0])
		c.Stop(followers[1])
		c.SubmitTo(crashed, topic, 0, nodetest.KeyedBatch(nodetest.Numbers(1, last+1)...), nil)
		nodetest.Advance(100 * time.Millisecond)
		c.Stop(crashed)

		c.MustRestart(followers...)
		c.Leader(topic, 0)
		nodetest.MustSucceed(t, (<-c.SubmitTo(c.Leader(topic, 1), topic, 1, nodetest.KeyedBatch(0, 1, last+1, last), nil)).Err)
		c.Stop(followers[0])
		c.Stop(followers[1])
		c.MustRestart(crashed)
		nodetest.Advance(10 * time.Second)

		n, lost := c.Node(4), nodetest.Lose(followers[0], followers[1])
		blind, err := n.AdminThrough(olderRelease{n}).PlanRecovery(t.Context(), lost)
		nodetest.MustSucceed(t, err)
		if want := []adminapi.RecordsFrom{{Topic: "payments", Offset: 1}}; !slices.Equal(blind.KeysUnchecked, want) {
			t.Errorf("unchecked keys beside an older release = %+v, want %+v", blind.KeysUnchecked, want)
		}

		lost.PlanID = blind.PlanID
		_, err = n.Admin.Recover(t.Context(), lost)
		nodetest.WantErrorText(t, err, metadata.ErrCannotRecover, "the plan has changed")

		want := []adminapi.DuplicateKey{
			{Topic: "payments", Offset: 1, OtherPartition: 1, OtherOffset: 1},
			{Topic: "payments", Offset: last, OtherPartition: 1, OtherOffset: 3},
		}
		for _, run := range []func(context.Context, adminapi.RecoverArguments) (adminapi.Recovery, error){n.Admin.PlanRecovery, n.Admin.Recover} {
			r, err := run(t.Context(), lost)
			if err != nil || !slices.Equal(r.Duplicates, want) || len(r.KeysUnchecked) > 0 {
				t.Fatalf("recovery = %+v, %v, want the duplicates %+v and no unchecked keys", r, err, want)
			}
			lost.PlanID = r.PlanID
		}
	})
}

// agreeingCoordinator lets every producer join a transaction, and never ends one.
type agreeingCoordinator struct{ node.Transactions }

func (agreeingCoordinator) Join(_ txn.Join, done func(txn.Ref, error)) { done(txn.Ref{Number: 1}, nil) }

func (agreeingCoordinator) Check(txn.Participant) {}

// The survivor has the records of a transaction. Only the lost node may have had its commit marker.
func TestRecoveryNamesTheRecordsOfOpenTransactions(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		c := nodetest.StartClusterWith(t, 3, func(cfg *node.Config) {
			cfg.Settings.TransactionsPartitions, cfg.Transactions = 1, agreeingCoordinator{}
		})
		defer c.StopAll()
		nodetest.EnableTransactions(t, c.Node(1))
		topic := c.Create(1, node.NewTopic{Name: "payments", Assignment: [][]int32{{2, 3}}})
		leader := c.Leader(topic, 0)

		transactional := kafkatest.Transactional(kafkatest.Batch(5, 0, 0, 3, "x"))
		nodetest.MustSucceed(t, (<-c.SubmitTo(leader, topic, 0, nodetest.KeyedBatch(1, 2), nil)).Err)
		nodetest.MustSucceed(t, (<-c.SubmitTo(leader, topic, 0, transactional, &txn.Writer{TransactionalID: "app"})).Err)
		nodetest.Advance(time.Second)
		c.Stop(3)
		nodetest.Advance(5 * time.Second)

		r, err := c.Node(1).Admin.PlanRecovery(t.Context(), nodetest.Lose(3))
		nodetest.MustSucceed(t, err)
		if p := r.Partitions[0]; *p.LostFrom != 2 || *p.NextOffset != 5 {
			t.Errorf("the plan may lose offsets from %d and ends at %d, want 2 and 5", *p.LostFrom, *p.NextOffset)
		}
		if want := []adminapi.RecordsFrom{{Topic: "payments", Offset: 2}}; !slices.Equal(r.OpenTransactions, want) {
			t.Errorf("open transactions = %+v, want %+v", r.OpenTransactions, want)
		}
	})
}
