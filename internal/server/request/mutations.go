package request

import (
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/security/quota"
)

// MsgMutationQuota is the message of THROTTLING_QUOTA_EXCEEDED.
const MsgMutationQuota = "controller_mutation_rate exceeded: retry after the throttle time"

// DelaysMutations reports whether a request creates or deletes partitions in a version without
// THROTTLING_QUOTA_EXCEEDED, so that controller_mutation_rate can only delay it (KIP-599).
func DelaysMutations(p wire.Prefix) bool {
	return p.Key == wire.KeyCreateTopics && p.Version < 6 || p.Key == wire.KeyDeleteTopics && p.Version < 5 ||
		p.Key == wire.KeyCreatePartitions && p.Version < 3
}

// AdmitMutation charges the creation or deletion of a topic's partitions, and reports whether it may
// go ahead. If not, its error is THROTTLING_QUOTA_EXCEEDED. A client without debt is always admitted,
// so no topic is too large for its quota.
func (c *Call) AdmitMutation(partitions int) bool {
	switch {
	case partitions < 1 || partitions > metadata.PartitionsPerTopicMax: // the node rejects it
	case DelaysMutations(c.Prefix):
		c.Meter.Charge(quota.Mutations, partitions)
	case !c.Meter.TryCharge(quota.Mutations, partitions):
		c.Meter.Charge(quota.Mutations, 0) // pauses the connection until a retry can succeed
		return false
	}
	return true
}

// AdmitAutoCreation is like AdmitMutation for a topic that Metadata creates. It causes no pause,
// which would hold up the connection's records.
func (c *Call) AdmitAutoCreation() bool {
	return c.Meter.TryCharge(quota.Mutations, int(c.Env.Config.NumPartitions))
}
