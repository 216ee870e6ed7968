package node

import (
	"crypto/rand"
	"sync"

	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/storage/keyindex"
)

// keyServices is what the node's partitions share for idempotency keys.
type keyServices struct {
	once   sync.Once
	budget *keyindex.Budget
}

// RunKeyJob implements partition.KeyHost.
func (h *host) RunKeyJob(_ partition.KeyJob, job func()) { go job() }

// KeyMergePause implements partition.KeyHost.
func (h *host) KeyMergePause() func() error { return nil }

// KeyBudget implements partition.KeyHost.
func (h *host) KeyBudget() *keyindex.Budget {
	k := &h.node.keys
	k.once.Do(func() { k.budget = keyindex.NewBudget(h.node.cfg.Settings.KeyMemoryBytes) })
	return k.budget
}

// NewKeySecret implements partition.KeyHost.
func (h *host) NewKeySecret() (secret keyrules.Secret) {
	_, _ = rand.Read(secret[:]) // it never fails
	return secret
}

// CountKeys implements partition.KeyHost.
func (h *host) CountKeys(partition.KeyCounts) {}
