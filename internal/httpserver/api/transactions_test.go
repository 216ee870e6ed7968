package api_test

import (
	"testing"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
)

func (c *cluster) enableTransactions(t *testing.T) {
	t.Helper()
	change := metadata.Change{Set: metadata.Settings{"transactions.enable": "true"}}
	eventually(t, func() bool { return c.nodes[0].Node().AlterNodes(t.Context(), metadata.AllNodes, change) == nil })
	for _, b := range c.nodes {
		eventually(t, func() bool { return b.Node().Topics().TransactionsEnabled() })
	}
}
