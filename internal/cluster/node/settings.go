package node

import (
	"context"
	"maps"
	"math"
	"slices"

	"github.com/oncemq/oncemq/internal/base/clienterr"
	"github.com/oncemq/oncemq/internal/base/monotonic"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/replication/partition"
)

// settings returns the effective broker settings: the static ones with the dynamic ones applied.
func (n *Node) settings() *settings.Values { return n.effective.Load() }

// EffectiveSettings is settings for the parts above the node, which must not modify the result.
func (n *Node) EffectiveSettings() *settings.Values { return n.settings() }

// staticSettings returns the settings of this node's start, with the defaults of the cluster version.
// It takes that version from the data directory, because peers report before the metadata is open.
func (n *Node) staticSettings() settings.Values {
	return n.cfg.Settings.With(n.dir.Identity.Version().BrokerDefaults())
}

// applyBrokerSettings recomputes the effective settings and passes a change on to all partitions.
// The metadata group's loop calls it.
func (n *Node) applyBrokerSettings(view *metadata.View) {
	now := view.EffectiveSettings(n.cfg.Settings, n.NodeID())
	if now == *n.effective.Swap(&now) {
		return
	}
	n.cleaning.SettingsChanged()
	for _, t := range view.All() {
		n.topicChanged(t)
	}
}

// topicChanged handles a created or changed topic. The metadata group's loop calls it.
func (n *Node) topicChanged(t *metadata.Topic) {
	v := topicSettings(*n.settings(), t)
	s := partitionSettings(v)
	s.KeysRevision, s.Keys.SourceRevision = t.SettingsRevision, keySourceRevision(t)
	s.Keys.LearnRevision = t.KeyLearningRevision()
	s.Keys.Mirror = t.IsMirror()
	s.HandedOverTo = t.HandedOverTo()
	if p, _ := t.Promotion(); p.Forced != nil {
		s.PlannedPromotion = !*p.Forced
	}
	if v.Keys.AcrossPartitions() {
		s.Keys.Partitions = int32(len(t.Partitions))
	}
	// The source still has a mirror's records, so a copy that stops would protect none. The setting
	// returns with the seal, which every node has before any accepts producers.
	if t.MirrorState() == adminapi.MirrorCopying {
		s.MinInSync = 1
	}
	n.localReplicas.Add(t, s)
	if s.Compaction.Compact {
		n.cleaning.StartChecks()
	}
	n.leaders.WakeWatchers() // a leader counts only once the metadata lists its node
	if n.events.Metadata.Live.Load() {
		n.warnIfMinISRCapped(t, v.MinInSync)
		n.warnIfKeysPreventCompaction(t)
	}
}

// topicSettings applies a topic's overrides to the broker settings. Limits that are meant for
// clients' batches do not apply to the coordinators' topics, where they would stop the
// coordinators. Neither does compaction: the coordinators remove outdated records themselves.
//
// A node's config file can give a topic a cleanup policy that its idempotency keys forbid. The keys
// win, since they are the same on all nodes, and the topic then only keeps more records.
func topicSettings(broker settings.Values, t *metadata.Topic) settings.Values {
	v := broker.ForTopic(t.Settings)
	if metadata.IsCoordinatorTopic(t.Name) {
		v.MessageBytes = max(v.MessageBytes, metadata.CoordinatorMessageBytes)
		v.TimestampBeforeMax, v.TimestampAfterMax = math.MaxInt64, math.MaxInt64
		v.CleanupPolicy, v.Keys.By = settings.PolicyDelete, settings.KeyByNone
	}
	if t.HoldsConflicts() && v.Retention >= 0 {
		// Otherwise a repeated conflict would be dropped in favor of a deleted one.
		v.Keys.Window = min(v.Keys.Window, max(v.Retention/2, keyrules.ShortestWindow))
	}
	if t.IsMirror() { // it follows its source's log start, so an outage of the source deletes nothing
		v.Retention, v.RetentionBytes = -1, -1
	}
	if v.Keys.ForbidsCompaction() {
		v.CleanupPolicy = withoutCompaction(v.CleanupPolicy)
	}
	return v
}

// BatchBytesMax returns a topic's max.message.bytes on this node.
func (n *Node) BatchBytesMax(t *metadata.Topic) int {
	return topicSettings(*n.settings(), t).MessageBytes
}

// warnAboutSettings logs the warnings that topicChanged omits while old metadata is replayed.
func (n *Node) warnAboutSettings() {
	for _, t := range n.Topics().All() {
		n.warnIfMinISRCapped(t, topicSettings(*n.settings(), t).MinInSync)
		n.warnIfKeysPreventCompaction(t)
	}
}

func (n *Node) warnIfMinISRCapped(t *metadata.Topic, minInSync int) {
	if replicas := max(t.Partitions[0].ReplicationFactor(), t.Partitions[0].GrowsTo()); minInSync > replicas {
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
		RejectReuse:            v.RejectSequenceReuse,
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
// settings. That takes up to 5.5 s after a node has become unreachable.
func (n *Node) AlterTopic(ctx context.Context, topic *metadata.Topic, change metadata.Change) error {
	if err := n.prepareConflictsTopic(ctx, change.Set, false); err != nil {
		return err
	}
	if current, exists := n.Topics().ByID(topic.ID); exists {
		topic = current
	}
	noted, err := n.noteKeySecret(topic, noteKeySource(topic, noteKeyLearning(n.Topics(), topic, change)))
	if err != nil {
		return err
	}
	err = n.Execute(ctx, &metadata.AlterTopic{Name: topic.Name, ID: topic.ID, Change: noted})
	if err != nil || !n.cluster.multiNode() || !touchesKeys(topic, change) {
		return err
	}
	return n.awaitBarrier(ctx, monotonic.Now().Add(barrierDelay), errKeySettingsPending)
}

// AlterNodes is like AlterTopic for the broker settings of one node or of metadata.AllNodes.
func (n *Node) AlterNodes(ctx context.Context, node int32, change metadata.Change) error {
	change = keepingNote(change, n.Topics().Settings(node), settings.ExpiryNote)
	return n.Execute(ctx, &metadata.AlterNodes{Node: node, Change: change})
}

var errKeySettingsPending = clienterr.New("an unreachable node may still accept writes under the old dedup settings")

// touchesKeys reports whether a change may affect a topic's idempotency keys. It does not compare
// values: the retry of a change that timed out must wait for the other nodes too.
func touchesKeys(topic *metadata.Topic, change metadata.Change) bool {
	names := slices.AppendSeq(slices.Clone(change.Unset), maps.Keys(change.Set))
	if change.Replace {
		names = slices.AppendSeq(names, maps.Keys(topic.Settings))
	}
	return slices.ContainsFunc(names, settings.IsKeySetting)
}

var keySources = [...]keyrules.By{
	settings.KeyByHeader: keyrules.ByHeader, settings.KeyByKey: keyrules.ByKey, settings.KeyByContent: keyrules.ByContent,
}

var keyConflicts = [...]keyrules.Conflict{
	settings.KeyConflictDrop:       keyrules.ConflictDrop,
	settings.KeyConflictReject:     keyrules.ConflictReject,
	settings.KeyConflictDeadLetter: keyrules.ConflictDeadLetter,
}

// keySettings converts a topic's settings of idempotency keys to those of its replicas, except for
// the fields that topicChanged takes from the topic itself.
func keySettings(k settings.Keys) keyrules.Settings {
	if k.By == settings.KeyByNone {
		return keyrules.Settings{Header: k.Header, IgnoreCase: k.IgnoreCase} // for comparing retries
	}
	s := keyrules.Settings{
		By: keySources[k.By], Header: k.Header, IgnoreCase: k.IgnoreCase, Conflict: keyConflicts[k.Conflict],
		Window: k.Window, WindowMin: k.WindowMin, KeysMax: k.Max,
	}
	if k.RejectMissing {
		s.Missing = keyrules.MissingReject
	}
	return s
}

func withoutCompaction(policy settings.List) settings.List {
	if policy.Contains(settings.PolicyDelete) {
		return settings.PolicyDelete
	}
	return ""
}

func (n *Node) warnIfKeysPreventCompaction(t *metadata.Topic) {
	if broker := n.settings(); broker.CleanupPolicy.Contains(settings.PolicyCompact) {
		if v := broker.ForTopic(t.Settings); v.Keys.ForbidsCompaction() && v.CleanupPolicy.Contains(settings.PolicyCompact) {
			n.events.Warn("topic is not compacted, because its dedup.by would drop updates; set its cleanup.policy", "topic", t.Name)
		}
	}
}
