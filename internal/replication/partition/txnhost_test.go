package partition

import (
	"sync"
	"sync/atomic"

	"github.com/oncemq/oncemq/internal/kafka/txn"
)

// testCoordinator is the TransactionHost of one replica. The test responds to its joins.
type testCoordinator struct {
	joinsMu sync.Mutex
	joins   []testJoin
	checks  atomic.Int32
}

type testJoin struct {
	txn.Join
	done func(txn.Ref, error)
}

func (c *testCoordinator) JoinTransaction(j txn.Join, done func(txn.Ref, error)) {
	c.joinsMu.Lock()
	defer c.joinsMu.Unlock()
	c.joins = append(c.joins, testJoin{j, done})
}

func (c *testCoordinator) CheckTransactions() { c.checks.Add(1) }

// takeJoins returns the joins since the last call.
func (c *testCoordinator) takeJoins() (joins []testJoin) {
	c.joinsMu.Lock()
	defer c.joinsMu.Unlock()
	joins, c.joins = c.joins, nil
	return joins
}
