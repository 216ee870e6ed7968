package fakenode

import (
	"context"
	"crypto/rand"
	"log/slog"
	"time"

	"github.com/oncemq/oncemq/internal/consumergroup/classic"
	"github.com/oncemq/oncemq/internal/consumergroup/coordinator"
	"github.com/oncemq/oncemq/internal/consumergroup/store"
	"github.com/oncemq/oncemq/internal/kafka/txn"
	"github.com/oncemq/oncemq/internal/server/request"
)

// coordinatorNode adapts a Node to the group coordinator.
type coordinatorNode struct {
	request.Node
	changed func() <-chan struct{}
}

func (coordinatorNode) OffsetsHeadroom() int64 { return 1 << 40 }

func (coordinatorNode) OffsetExpiryCutoff(context.Context) (now, cutoff time.Time, err error) {
	return time.Now(), time.Now().Add(-time.Hour), nil
}

func (n coordinatorNode) Changed() <-chan struct{} { return n.changed() }

func (n coordinatorNode) Partition(topic [16]byte, index int32) (coordinator.Partition, bool) {
	return n.Node.Partition(topic, index)
}

// TransactionNumber is the transaction that every successful join returns.
const TransactionNumber txn.Number = 1

// joiner is a coordinator.Transactions that adds to Node.Joins, and fails with Node.JoinErr.
type joiner struct{ node *Node }

func (j joiner) Join(join txn.Join, done func(txn.Ref, error)) {
	j.node.Mu.Lock()
	j.node.Joins = append(j.node.Joins, join)
	err := j.node.JoinErr
	j.node.Mu.Unlock()
	done(txn.Ref{Number: TransactionNumber}, err)
}

func (joiner) Check(txn.Participant) {}

// NewCoordinator returns a group coordinator on node. It is not started.
func NewCoordinator(node *Node, log *slog.Logger) *coordinator.Coordinator {
	config := coordinator.Config{
		Classic: classic.Settings{SessionTimeoutMin: 6_000, SessionTimeoutMax: 1_800_000, InitialRebalanceDelay: 3_000, MaxSize: 10_000},
		Offsets: store.Settings{OffsetMetadataMax: 4096, OffsetsRetention: 3600_000}, SweepInterval: time.Minute,
		Transactions: joiner{node},
	}
	return coordinator.New(config, coordinatorNode{node, node.Changed}, rand.Reader, log, time.Now)
}
