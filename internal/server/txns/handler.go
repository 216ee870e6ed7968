// Package txns serves the APIs of the transaction coordinator. FindCoordinator and TxnOffsetCommit
// are in package groups.
//
// A handler authorizes its request, translates it into a call to the Coordinator, and waits for the
// result on the connection's goroutine.
//
// Invariants:
//
//  1. An error that depends on the metadata is fatal only if the metadata was confirmed.
//  2. A request adds all of its participants or none.
//  3. Nothing that a client has chosen, such as a regular expression, runs in the coordinator.
package txns

import (
	"context"
	"errors"

	"github.com/oncemq/oncemq/internal/base/memlimit"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/txn"
	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// Coordinator is the node's transaction coordinator. It must be safe for concurrent use. A context
// ends the wait, but not the request. Errors other than those of package txn are retriable.
type Coordinator interface {
	// Accept numbers a client connection that was just accepted. It does not block.
	Accept() txn.Connection
	InitProducerID(ctx context.Context, init txn.Init, principal security.Principal) (txn.Pair, error)
	AddParticipants(ctx context.Context, add txn.Add) error
	// End returns the pair for the producer's next transaction.
	End(ctx context.Context, end txn.End) (txn.Pair, error)
	Describe(ctx context.Context, id string) (txn.Description, error)
	// List returns this node's transactional IDs for which keep returns true. keep must be cheap.
	List(ctx context.Context, keep func(txn.Description) bool) ([]txn.Description, error)
}

// Handler serves the APIs of the transaction coordinator. It is safe for concurrent use.
type Handler struct {
	*request.Env
	coordinator Coordinator
	// largeRead is held by the one request that may gather much more state than it names. No budget
	// can cover that state, since its size is unknown until it is read.
	largeRead memlimit.Budget
}

// New returns a Handler for coord, which runs on the same node. coord may be nil if the cluster
// never has transactions.
func New(env *request.Env, coord Coordinator) *Handler {
	h := &Handler{Env: env, coordinator: coord}
	h.largeRead.SetLimit(1)
	return h
}

// Accept returns the Call.Connection for a connection that was just accepted.
func (h *Handler) Accept() txn.Connection {
	if h.coordinator == nil {
		return 0
	}
	return h.coordinator.Accept()
}

// waitMillisMax limits the wait for the coordinator. Most clients give up after 30 s.
const waitMillisMax = 25_000

// shortResponseBytes is an upper bound on a response without arrays.
const shortResponseBytes = 32

// codeOf returns the code for a result of the coordinator. err may be nil.
func codeOf(c *request.Call, guard *request.Guard, err error) errcode.Code {
	if errors.Is(err, txn.ErrDisabled) {
		// The setting may just have been turned on through another node.
		guard.Confirm()
		if guard.Unconfirmed || c.Env.Node.Topics().TransactionsEnabled() {
			return errcode.CoordinatorLoadInProgress
		}
	}
	return errcode.OfTransaction(err, c.Prefix)
}

func pairOf(id int64, epoch int16) txn.Pair {
	return txn.Pair{ID: batch.ProducerID(id), Epoch: batch.Epoch(epoch)}
}
