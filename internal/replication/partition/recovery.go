package partition

import "github.com/oncemq/oncemq/internal/storage/seglog"

// This file holds what the recovery of a lost majority needs from a partition.

// requiredISR returns min.insync.replicas, capped at the replication factor. That is the number of
// voters, except while a recovered partition grows back.
func (p *stateMachine) requiredISR() int {
	capped := p.raft.MinISR()
	if capped >= p.settings.MinInSync {
		return capped
	}
	return max(capped, min(p.settings.MinInSync, p.host.RecoveringReplicas()))
}

// retryIndex returns the last entry whose retries succeed with acks=all. There is none while a
// recovered partition has too few voters.
func (p *stateMachine) retryIndex() seglog.Index {
	if p.raft.MinISR() < p.requiredISR() {
		return 0
	}
	return p.raft.MinISRIndex()
}
