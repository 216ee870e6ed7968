package sim

import (
	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/storage/keyindex"
)

// RunKeyJob implements partition.KeyHost. Unlike a background job, this one is never dropped.
func (h *host) RunKeyJob(_ partition.KeyJob, run func()) {
	p := h.member.process
	p.jobs = append(p.jobs, job{h.member, run})
}

// KeyMergePause implements partition.KeyHost.
func (h *host) KeyMergePause() func() error { return nil }

// KeyBudget implements partition.KeyHost.
func (h *host) KeyBudget() *keyindex.Budget {
	p := h.member.process
	if p.keyBudget == nil {
		p.keyBudget = keyindex.NewBudget(512 << 20)
	}
	return p.keyBudget
}

// NewKeySecret implements partition.KeyHost.
func (h *host) NewKeySecret() (secret keyrules.Secret) {
	for i := range secret {
		secret[i] = byte(h.member.process.node.world.rng.Uint32())
	}
	return secret
}

// CountKeys implements partition.KeyHost.
func (h *host) CountKeys(partition.KeyCounts) {}
