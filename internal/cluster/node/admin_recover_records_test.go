package node

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/peercall"
	"github.com/oncemq/oncemq/internal/cluster/survey"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/txn"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
)

// submitTo submits a batch to a partition's replica on node i, and returns where its result arrives.
func (c *testCluster) submitTo(i int, topic *metadata.Topic, index int32, b []byte, writer *txn.Writer) done {
	c.t.Helper()
	p, open := c.nodes[i].Partition(topic.ID, index)
	header, valid := batch.ParseHeader(b)
	if !open || !valid {
		c.t.Fatalf("replica is open: %t, batch is valid: %t", open, valid)
	}

	result := make(done, 1)
	mustSucceed(c.t, p.Submit(&partition.Submission{Batch: b, Header: header, Transaction: writer, Done: result, Acks: -1}))
	return result
}

// keyedBatch returns a batch with one record for each number, which is its record key.
func keyedBatch(numbers ...int) []byte {
	b := make([]byte, batch.HeaderSize)
	for i, number := range numbers {
		r := kmsg.Record{OffsetDelta: int32(i), Key: fmt.Append(nil, number)}
		body := r.AppendTo(nil)[1:] // without the length 0
		b = append(binary.AppendVarint(b, int64(len(body))), body...)
	}
	batch.PutHeader(b, int32(len(numbers)), time.Now().UnixMilli())
	return b
}

// olderRelease is a node whose peers lack the calls for idempotency keys.
type olderRelease struct{ *Node }

func (r olderRelease) Call(ctx context.Context, node int32, method uint8, request []byte) ([]byte, error) {
	if method == peercall.UnappliedKeys || method == peercall.AppliedKeys {
		return nil, errors.New("unknown method")
	}
	return r.Node.Call(ctx, node, method, request)
}

// Node 1 stores more keys than fit in one call, and crashes before it replicates them. The first and
// the last are sent again to partition 1. Node 1 then survives the other replicas of partition 0.
func TestRecoveryListsTheKeysThatItStoresTwice(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		const last = survey.KeysMax + 10
		c := startCluster(t, 5)
		defer c.stopAll()
		topic := c.create(0, NewTopic{
			Name: "payments", Assignment: [][]int32{{1, 2, 3}, {4, 5, 2}},
			Settings: map[string]string{"dedup.by": "key", "dedup.scope": "topic"},
		})
		crashed := c.leader(topic, 0)
		followers := slices.DeleteFunc([]int{0, 1, 2}, func(i int) bool { return i == crashed })
		mustSucceed(t, (<-c.submitTo(crashed, topic, 0, keyedBatch(0), nil)).Err)
		advance(3 * time.Second)

		c.stop(followers[0])
		c.stop(followers[1])
		c.submitTo(crashed, topic, 0, keyedBatch(numbers(1, last+1)...), nil)
		advance(100 * time.Millisecond)
		c.stop(crashed)

		c.mustRestart(followers...)
		c.leader(topic, 0)
		mustSucceed(t, (<-c.submitTo(c.leader(topic, 1), topic, 1, keyedBatch(0, 1, last+1, last), nil)).Err)
		c.stop(followers[0])
		c.stop(followers[1])
		c.mustRestart(crashed)
		advance(10 * time.Second)

		n, lost := c.nodes[3], lose(int32(followers[0]+1), int32(followers[1]+1))
		blind, err := adminThrough(olderRelease{n}, n).PlanRecovery(t.Context(), lost)
		mustSucceed(t, err)
		if want := []adminapi.RecordsFrom{{Topic: "payments", Offset: 1}}; !slices.Equal(blind.KeysUnchecked, want) {
			t.Errorf("unchecked keys beside an older release = %+v, want %+v", blind.KeysUnchecked, want)
		}

		lost.PlanID = blind.PlanID
		_, err = adminOf(n).Recover(t.Context(), lost)
		wantErrorText(t, err, metadata.ErrCannotRecover, "the plan has changed")

		want := []adminapi.DuplicateKey{
			{Topic: "payments", Offset: 1, OtherPartition: 1, OtherOffset: 1},
			{Topic: "payments", Offset: last, OtherPartition: 1, OtherOffset: 3},
		}
		for _, run := range []func(context.Context, adminapi.RecoverArguments) (adminapi.Recovery, error){adminOf(n).PlanRecovery, adminOf(n).Recover} {
			r, err := run(t.Context(), lost)
			if err != nil || !slices.Equal(r.Duplicates, want) || len(r.KeysUnchecked) > 0 {
				t.Fatalf("recovery = %+v, %v, want the duplicates %+v and no unchecked keys", r, err, want)
			}
			lost.PlanID = r.PlanID
		}
	})
}

// agreeingCoordinator lets every producer join a transaction, and never ends one.
type agreeingCoordinator struct{ Transactions }

func (agreeingCoordinator) Join(_ txn.Join, done func(txn.Ref, error)) { done(txn.Ref{Number: 1}, nil) }

func (agreeingCoordinator) Check(txn.Participant) {}

// The survivor has the records of a transaction. Only the lost node may have had its commit marker.
func TestRecoveryNamesTheRecordsOfOpenTransactions(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := startClusterWith(t, 3, func(cfg *Config) {
			cfg.Settings.TransactionsPartitions, cfg.Transactions = 1, agreeingCoordinator{}
		})
		defer c.stopAll()
		enableTransactions(t, c.nodes[0])
		topic := c.create(0, NewTopic{Name: "payments", Assignment: [][]int32{{2, 3}}})
		leader := c.leader(topic, 0)

		transactional := kafkatest.Transactional(kafkatest.Batch(5, 0, 0, 3, "x"))
		mustSucceed(t, (<-c.submitTo(leader, topic, 0, keyedBatch(1, 2), nil)).Err)
		mustSucceed(t, (<-c.submitTo(leader, topic, 0, transactional, &txn.Writer{TransactionalID: "app"})).Err)
		advance(time.Second)
		c.stop(2)
		advance(5 * time.Second)

		r, err := adminOf(c.nodes[0]).PlanRecovery(t.Context(), lose(3))
		mustSucceed(t, err)
		if p := r.Partitions[0]; *p.LostFrom != 2 || *p.NextOffset != 5 {
			t.Errorf("the plan may lose offsets from %d and ends at %d, want 2 and 5", *p.LostFrom, *p.NextOffset)
		}
		if want := []adminapi.RecordsFrom{{Topic: "payments", Offset: 2}}; !slices.Equal(r.OpenTransactions, want) {
			t.Errorf("open transactions = %+v, want %+v", r.OpenTransactions, want)
		}
	})
}
