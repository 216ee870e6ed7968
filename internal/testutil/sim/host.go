package sim

import (
	"time"

	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
)

// host implements partition.Host.
type host struct{ member *member }

// DiskFull implements partition.Host.
func (h *host) DiskFull() bool { return h.member.process.node.full }

// DiskLow implements partition.Host. It holds on every other node, so that both ways of rolling a
// segment are simulated.
func (h *host) DiskLow() bool { return h.DiskFull() || h.member.process.node.id%2 == 0 }

// ClaimSpace implements partition.Host.
func (h *host) ClaimSpace(int) bool { return !h.DiskFull() }

// Background implements partition.Host.
func (h *host) Background(run func()) {
	p := h.member.process
	if len(p.jobs) < jobsMax {
		p.jobs = append(p.jobs, job{h.member, run})
	}
}

// ClockCorrection implements partition.Host.
func (h *host) ClockCorrection() time.Duration { return 0 }

// Conditions implements partition.Host.
func (h *host) Conditions(bool) raftgroup.Conditions { return 0 }

// ReserveProducer implements partition.Host.
func (h *host) ReserveProducer() bool { return true }

// MetadataStale implements partition.Host.
func (h *host) MetadataStale() bool { return h.member.process.node.stale() }

// ProducerExpirationMin implements partition.Host.
func (h *host) ProducerExpirationMin() time.Duration { return 0 }

// RecoveringReplicas implements partition.Host. No simulated partition is recovered.
func (h *host) RecoveringReplicas() int { return 0 }

// Rules implements partition.Host. The nodes learn of an upgrade one after another.
func (h *host) Rules() uint16 {
	n := h.member.process.node
	if n.world.now < n.world.swarm.Upgrade*time.Duration(n.id) {
		return dedupe.Rules1
	}
	return dedupe.RulesVersion
}

// RecordsAppendTimes implements partition.Host.
func (h *host) RecordsAppendTimes() bool { return h.Rules() == dedupe.RulesVersion }

// CountProducers implements partition.Host.
func (h *host) CountProducers(int) {}

// ProducersRemoved implements partition.Host.
func (h *host) ProducersRemoved(int, bool) {}

// CountResend implements partition.Host.
func (h *host) CountResend() { h.member.process.node.world.counts[resendsFound]++ }

// ReportCorruption implements partition.Host.
func (h *host) ReportCorruption(err error) {
	m := h.member
	w := m.process.node.world
	if m.expectedCorruption(err) {
		w.trace.add(w.now, "node %d group %d is corrupt: %v", m.process.node.id, m.spec.group, err)
		w.counts[corruptAtRuntime]++
		return
	}
	w.fail("node %d group %d: unexpected corruption: %v", m.process.node.id, m.spec.group, err)
}

// LeadershipChanged implements partition.Host.
func (h *host) LeadershipChanged(l raftgroup.Leadership) { h.member.onLeadershipChange(l) }
