package node

import (
	"context"
	"fmt"
	"math"

	"github.com/oncemq/oncemq/internal/base/monotonic"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/replication/partition"
)

// settings returns the effective broker settings: the static ones with the dynamic ones applied.
func (n *Node) settings() *settings.Values { return n.effective.Load() }

// applyBrokerSettings recomputes the effective settings and passes a change on to all partitions.
// The metadata group's loop calls it.
func (n *Node) applyBrokerSettings(view *metadata.View) {
	now := effectiveSettings(n.cfg.Settings, view, n.NodeID())
	if now == *n.effective.Swap(&now) {
		return
	}
	n.cleaning.settingsChanged()
	for _, t := range view.All() {
		n.topicChanged(t)
	}
}

// effectiveSettings applies the dynamic broker settings of a node to those it was started with.
func effectiveSettings(static settings.Values, view *metadata.View, node int32) settings.Values {
	return static.With(view.Settings(metadata.AllNodes)).With(view.Settings(node))
}

// topicChanged handles a created or changed topic. The metadata group's loop calls it.
func (n *Node) topicChanged(t *metadata.Topic) {
	v := topicSettings(*n.settings(), t)
	s := partitionSettings(v)
	s.KeysRevision, s.Keys.SourceRevision = t.SettingsRevision, keySourceRevision(t)
	n.placer.add(t, s)
	if s.Compaction.Compact {
		n.cleaning.startCompactionChecks()
	}
	n.leaders.WakeWatchers() // a leader counts only once the metadata lists its node
	if n.events.Metadata.Live.Load() {
		n.warnIfMinISRCapped(t, v.MinInSync)
		n.warnIfKeysPreventCompaction(t)
	}
}

// topicSettings applies a topic's overrides to the broker settings. Limits that are meant for
// clients' batches do not apply to __consumer_offsets, where they would stop the coordinators.
// Neither does compaction: the coordinators remove outdated records themselves.
//
// A node's config file can give a topic a cleanup policy that its idempotency keys forbid. The keys
// win, since they are the same on all nodes, and the topic then only keeps more records.
func topicSettings(broker settings.Values, t *metadata.Topic) settings.Values {
	v := broker.ForTopic(t.Settings)
	if metadata.IsInternal(t.Name) {
		v.MessageBytes = max(v.MessageBytes, offsetsMessageBytes)
		v.TimestampBeforeMax, v.TimestampAfterMax = math.MaxInt64, math.MaxInt64
		v.CleanupPolicy, v.Keys.By = settings.PolicyDelete, settings.KeyByNone
	}
	if v.Keys.ForbidsCompaction() {
		v.CleanupPolicy = withoutCompaction(v.CleanupPolicy)
	}
	return v
}

// warnAboutSettings logs the warnings that topicChanged omits while old metadata is replayed.
func (n *Node) warnAboutSettings() {
	for _, t := range n.Topics().All() {
		n.warnIfMinISRCapped(t, topicSettings(*n.settings(), t).MinInSync)
		n.warnIfKeysPreventCompaction(t)
	}
}

func (n *Node) warnIfMinISRCapped(t *metadata.Topic, minInSync int) {
	if replicas := t.Partitions[0].ReplicationFactor(); minInSync > replicas {
		n.events.Warn("min.insync.replicas exceeds the replication factor; acks=all waits for all replicas",
			"topic", t.Name, "min_insync_replicas", minInSync, "replication_factor", replicas)
	}
}

// partitionSettings converts a topic's effective settings to those of its replicas.
func partitionSettings(v settings.Values) *partition.Settings {
	compaction := compaction(v)
	if compaction.NoDelete {
		v.Retention, v.RetentionBytes = -1, -1
	}
	return &partition.Settings{
		MaxMessageBytes:        v.MessageBytes,
		Compression:            compression(v),
		TimestampBeforeMax:     v.TimestampBeforeMax,
		TimestampAfterMax:      v.TimestampAfterMax,
		LogAppendTime:          v.LogAppendTime,
		ProducerExpiration:     v.ProducerExpiration,
		ProducerEvictionMinAge: v.ProducerEvictionMinAge,
		ProducersMax:           v.ProducersPerPartition,
		Retention:              v.Retention,
		RetentionBytes:         v.RetentionBytes,
		LagMax:                 v.ReplicaLagMax,
		SegmentAge:             v.SegmentAge,
		SegmentBytes:           v.SegmentBytes,
		MinInSync:              v.MinInSync,
		Compaction:             compaction,
		Keys:                   keySettings(v.Keys),
	}
}

func compaction(v settings.Values) partition.Compaction {
	return partition.Compaction{
		Compact:         v.CleanupPolicy.Contains(settings.PolicyCompact),
		NoDelete:        !v.CleanupPolicy.Contains(settings.PolicyDelete),
		DeleteRetention: v.DeleteRetention,
		MinLag:          v.CompactionMinLag,
		// The lags can conflict if they come from different sources. Keeping records is safer.
		MaxLag:        max(v.CompactionMaxLag, v.CompactionMinLag),
		MinDirtyRatio: v.MinDirtyRatio,
	}
}

func compression(v settings.Values) partition.Compression {
	if v.CompressionType == 0 {
		return partition.Compression{}
	}
	codec := v.CompressionType - 1
	levels := [...]int{0, v.GzipLevel, 0, v.LZ4Level, v.ZstdLevel}
	return partition.Compression{Enforced: true, Codec: codec, Level: levels[codec], MaxBatchBytes: v.MessageBytes}
}

// AlterTopic changes the settings of a topic from a View. The caller must have validated the
// change. Local replicas have the new settings when it returns, and other nodes follow soon. Errors
// are the rejections of package metadata, those of Controller.Propose, and ctx's, after which the
// change may still take effect.
//
// After a change of idempotency keys, it also waits until no node accepts writes under the old
// settings. That takes up to 5.5 s while a node is unreachable.
func (n *Node) AlterTopic(ctx context.Context, topic *metadata.Topic, change metadata.Change) error {
	if current, exists := n.Topics().ByID(topic.ID); exists {
		topic = current
	}
	err := n.Execute(ctx, &metadata.AlterTopic{Name: topic.Name, ID: topic.ID, Change: noteKeySource(topic, change)})
	if err != nil || !n.cluster.multiNode() || !touchesKeys(topic, change) {
		return err
	}
	return n.awaitFence(ctx, monotonic.Now().Add(fenceDelay), errKeySettingsNotFenced)
}

// AlterNodes is like AlterTopic for the broker settings of one node or of metadata.AllNodes.
func (n *Node) AlterNodes(ctx context.Context, node int32, change metadata.Change) error {
	change = keepingNote(change, n.Topics().Settings(node), settings.ExpiryNote)
	return n.Execute(ctx, &metadata.AlterNodes{Node: node, Change: change})
}

// AddPartitions extends a topic from a View to count partitions, and returns when each new one has
// a ready leader. assignment lists the nodes of each new partition, preferred leader first; if it
// is nil, they are assigned as for a new topic. With validateOnly nothing is changed. Errors are
// those of CreateTopic and metadata.ErrUnknownTopic.
func (n *Node) AddPartitions(ctx context.Context, topic *metadata.Topic, count int32, assignment [][]int32, validateOnly bool) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	if err := n.client.ConfirmRetrying(ctx); err != nil { // see partitions added through other nodes
		return err
	}
	command, err := n.planPartitions(topic, count, assignment)
	if err != nil {
		return err
	}
	if !validateOnly {
		err = n.proposePartitions(ctx, command.ID, command.Partitions, command)
	}
	n.pending.remove(command.Name, command.From)
	if err != nil || validateOnly {
		return err
	}
	grown, ok := n.Topics().ByID(command.ID)
	if !ok { // deleted in the meantime
		return nil
	}
	return n.awaitPartitions(ctx, grown, int32(command.From))
}

// planPartitions validates an AddPartitions request and returns its command. Its partitions are
// pending; see assignPending.
func (n *Node) planPartitions(topic *metadata.Topic, count int32, assignment [][]int32) (*metadata.AddPartitions, error) {
	topic, ok := n.Topics().ByID(topic.ID)
	if !ok {
		return nil, fmt.Errorf("%w: topic was deleted", metadata.ErrUnknownTopic)
	}
	have, replication := len(topic.Partitions), topic.Partitions[0].ReplicationFactor()
	more := int(count) - have
	switch {
	case more <= 0:
		return nil, fmt.Errorf("%w: topic %q already has %d partitions and can only grow, requested %d",
			metadata.ErrInvalidPartitions, topic.Name, have, count)
	case count > metadata.PartitionsPerTopicMax:
		return nil, fmt.Errorf("%w: %d, must be at most %d", metadata.ErrInvalidPartitions, count, metadata.PartitionsPerTopicMax)
	case assignment != nil && len(assignment) != more:
		return nil, fmt.Errorf("%w: adding %d partitions, but the assignment has %d",
			metadata.ErrInvalidAssignment, more, len(assignment))
	case assignment != nil && len(assignment[0]) > 0 && len(assignment[0]) != replication:
		return nil, fmt.Errorf("%w: topic %q has replication factor %d, but the assignment has %d",
			metadata.ErrInvalidAssignment, topic.Name, replication, len(assignment[0]))
	}
	partitions, err := n.assignPending(NewTopic{Name: topic.Name, Partitions: int32(more), Replication: int16(replication), Assignment: assignment}, have)
	if err != nil {
		return nil, err
	}
	return &metadata.AddPartitions{Name: topic.Name, ID: topic.ID, From: have, Partitions: partitions}, nil
}
