package fakenode

import (
	"context"
	"slices"
	"strconv"
	"sync"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/txn"
	"github.com/oncemq/oncemq/internal/security"
)

// SetTransactions sets transactions.enable.
func (n *Node) SetTransactions(enabled bool) {
	n.Mu.Lock()
	defer n.Mu.Unlock()
	n.Apply(&metadata.AlterNodes{Node: metadata.AllNodes, Change: metadata.Change{Set: metadata.Settings{"transactions.enable": strconv.FormatBool(enabled)}}})
}

// TransactionCoordinator is a txns.Coordinator that records its requests and returns what a test
// has set. The zero value accepts everything and knows no transactional ID. A test may use the
// fields while no request is in progress.
type TransactionCoordinator struct {
	Pair         txn.Pair // the result of InitProducerID and End
	Err          error
	Stalled      bool // every request waits until its context ends
	Descriptions []txn.Description
	Requests     []any // each txn.Init, txn.Add and txn.End
	Principal    security.Principal

	mu       sync.Mutex
	accepted txn.Connection
}

// Accept implements txns.Coordinator.
func (c *TransactionCoordinator) Accept() txn.Connection {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.accepted++
	return c.accepted
}

// serve records requests, and returns the error for them.
func (c *TransactionCoordinator) serve(ctx context.Context, requests ...any) error {
	c.mu.Lock()
	c.Requests = append(c.Requests, requests...)
	c.mu.Unlock()
	if c.Stalled {
		<-ctx.Done()
		return ctx.Err()
	}
	return c.Err
}

// InitProducerID implements txns.Coordinator.
func (c *TransactionCoordinator) InitProducerID(ctx context.Context, init txn.Init, p security.Principal) (txn.Pair, error) {
	c.mu.Lock()
	c.Principal = p
	c.mu.Unlock()
	return c.Pair, c.serve(ctx, init)
}

// AddParticipants implements txns.Coordinator.
func (c *TransactionCoordinator) AddParticipants(ctx context.Context, add txn.Add) error {
	return c.serve(ctx, add)
}

// End implements txns.Coordinator.
func (c *TransactionCoordinator) End(ctx context.Context, end txn.End) (txn.Pair, error) {
	return c.Pair, c.serve(ctx, end)
}

// Describe implements txns.Coordinator.
func (c *TransactionCoordinator) Describe(ctx context.Context, id string) (txn.Description, error) {
	if err := c.serve(ctx); err != nil {
		return txn.Description{}, err
	}
	for _, d := range c.Descriptions {
		if d.TransactionalID == id {
			return d, nil
		}
	}
	return txn.Description{}, txn.ErrNotFound
}

// List implements txns.Coordinator.
func (c *TransactionCoordinator) List(ctx context.Context, keep func(txn.Description) bool) ([]txn.Description, error) {
	return slices.DeleteFunc(slices.Clone(c.Descriptions), func(d txn.Description) bool { return !keep(d) }), c.serve(ctx)
}
