package expiry

import (
	"context"
	"log/slog"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/localreplicas"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/partition"
)

// Records tells the local leaders which records they may delete or compact. All fields are
// required.
type Records struct {
	Poller *Poller
	// Replica returns the local replica of a partition, if it is open.
	Replica func(topic [16]byte, index int32) (*partition.Replica, bool)
	// TopicSettings applies a topic's overrides to broker settings, and ReplicaSettings converts
	// the result to new settings for its replicas.
	TopicSettings   func(settings.Values, *metadata.Topic) settings.Values
	ReplicaSettings func(settings.Values) *partition.Settings
	// Events is Logger behind the summarizer.
	Logger, Events *slog.Logger
}

// ledPartition is a partition that this node leads, and its log at the start of a check. The logs
// are read before the poll confirms the metadata, so a record that was written after a change of
// settings is never judged by the old ones.
type ledPartition struct {
	id      metadata.PartitionID
	replica *partition.Replica
	extent  partition.LogExtent
}

func appendIfLed(led []ledPartition, id metadata.PartitionID, replica *partition.Replica) []ledPartition {
	if extent, leads := replica.Extent(); leads {
		return append(led, ledPartition{id: id, replica: replica, extent: extent})
	}
	return led
}

// settingsOf returns the settings by which a partition's records expire now, under each of
// p.settings.
func (r Records) settingsOf(p *poll, topic *metadata.Topic, l ledPartition, now time.Time) []*partition.Settings {
	return eachNode(p, func(v settings.Values) *partition.Settings {
		s := r.ReplicaSettings(r.TopicSettings(v, topic))
		allowForOutage(s, p.view, topic, l.extent.LatestTimestamp(), now)
		return s
	})
}

// ApplyRetention has the records deleted that are expired according to a poll.
func (r Records) ApplyRetention(ctx context.Context) {
	var led []ledPartition
	for _, topic := range r.Poller.View().All() {
		for index := range int32(len(topic.Partitions)) {
			if replica, local := r.Replica(topic.ID, index); local {
				led = appendIfLed(led, metadata.PartitionID{Topic: topic.ID, Partition: index}, replica)
			}
		}
	}
	if len(led) == 0 {
		return
	}

	p, err := r.Poller.take(ctx)
	if err != nil {
		r.Logger.Debug("retention check skipped", "error", err)
		return
	}

	warned := false
	for _, l := range led {
		limits := r.retentionLimits(p, l)
		if len(limits) == 0 {
			continue
		}

		limit := slices.Min(limits)
		start := l.replica.Status().LogStart
		if limit > start {
			l.replica.ApplyRetention(limit)
		}

		// One partition for each check is enough to explain a disk that fills.
		if !warned && slices.Max(limits) > max(limit, start) {
			warned = true
			r.warnOfLongerRetention(p, l.id, slices.Index(limits, limit))
		}
	}
}

// retentionLimits returns the offset below which records are expired under each of p.settings. It
// returns nil if the topic was deleted, or too few nodes have responded.
func (r Records) retentionLimits(p *poll, l ledPartition) (limits []batch.Offset) {
	topic, exists := p.view.ByID(l.id.Topic)
	if !exists {
		return nil
	}
	voters := r.Poller.deciders(p, &topic.Partitions[l.id.Partition])
	now, ok := p.now(voters)
	if !ok {
		return nil
	}

	for _, s := range r.settingsOf(p, topic, l, now) {
		limits = append(limits, l.extent.ExpiredBefore(s, now))
	}
	return limits
}

// warnOfLongerRetention logs that p.settings[longest] keeps records that others would delete.
func (r Records) warnOfLongerRetention(p *poll, id metadata.PartitionID, longest int) {
	topic, _ := p.view.ByID(id.Topic)
	v := r.TopicSettings(p.settings[longest], topic).Expiry()
	r.Events.Warn("records are kept for a longer retention than some nodes have",
		"topic", topic.Name, "partition", id.Partition, "settings_of", p.sources[longest],
		"retention_ms", v["log.retention.ms"], "retention_bytes", v["log.retention.bytes"],
		"cleanup_policy", v["log.cleanup.policy"])
}

// ApplyCompaction lets the local leaders among some partitions raise their targets and tombstone
// floors, as far as a poll allows.
func (r Records) ApplyCompaction(ctx context.Context, sets []*localreplicas.Set) {
	var led []ledPartition
	for _, set := range sets {
		for slot := range set.Slots() {
			if replica := slot.Replica(); replica != nil {
				led = appendIfLed(led, slot.ID(), replica)
			}
		}
	}
	if len(led) == 0 {
		return
	}

	p, err := r.Poller.take(ctx)
	if err != nil {
		r.Logger.Debug("compaction check skipped", "error", err)
		return
	}
	for _, l := range led {
		r.compact(p, l)
	}
}

func (r Records) compact(p *poll, l ledPartition) {
	topic, exists := p.view.ByID(l.id.Topic)
	if !exists {
		return
	}

	now, ok := p.now(r.Poller.deciders(p, &topic.Partitions[l.id.Partition]))
	if !ok {
		return
	}

	// Compaction removes records, so the cleanup policy of every node must ask for it.
	all := r.settingsOf(p, topic, l, now)
	if slices.ContainsFunc(all, func(s *partition.Settings) bool { return !s.Compaction.Compact }) {
		return
	}

	var limits []batch.Offset
	var retentions []time.Duration
	for _, s := range all {
		limits = append(limits, l.extent.CleanableBefore(s, now))
		retentions = append(retentions, s.Compaction.DeleteRetention)
	}
	l.replica.ApplyCompaction(slices.Min(limits), slices.Max(retentions))
}
