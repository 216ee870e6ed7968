package eventlog

import (
	"encoding/base64"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/oncemq/oncemq/internal/base/humanize"
	"github.com/oncemq/oncemq/internal/base/loglimit"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
)

// Metadata logs topic and config changes. The metadata group's loop calls its methods.
type Metadata struct {
	log *slog.Logger
	// Live is set once the node has applied its own registration. Earlier entries are history, and
	// are tracked but not logged.
	Live atomic.Bool

	topics  map[[16]byte]*metadata.Topic // latest version of each topic
	brokers *metadata.View               // at the latest change of broker settings
}

func (m *Metadata) init(log *slog.Logger) {
	m.log, m.topics, m.brokers = log, make(map[[16]byte]*metadata.Topic), &metadata.View{}
}

// TopicChanged logs how a topic differs from its previous version.
func (m *Metadata) TopicChanged(t *metadata.Topic) {
	old := m.topics[t.ID]
	m.topics[t.ID] = t
	if !m.Live.Load() {
		return
	}
	if isSplit(t) && (old == nil || !isSplit(old)) {
		m.warnOfSplit(t)
	}

	if old == nil {
		attrs := append(topicAttrs(t), "replication_factor", len(t.Partitions[0].Replicas))
		if len(t.Settings) > 0 {
			attrs = append(attrs, "configs", formatTopicConfigs(settings.Load(t.Settings)))
		}
		if t.IsMirror() {
			attrs = append(attrs, "mirror_of_cluster", loglimit.Text(t.Mirror().Source.Cluster))
		}
		m.log.Info("topic created", attrs...)
		return
	}
	if state := t.MirrorState(); state != old.MirrorState() {
		m.log.Info("mirror state changed", "topic", t.Name, "state", string(state), "previous", string(old.MirrorState()))
	}
	switch to, previous := t.HandedOverTo(), old.HandedOverTo(); {
	case to == previous:
	case to != "":
		m.log.Info("topic handed over to another cluster; it is read-only here", "topic", t.Name, "cluster", loglimit.Text(to))
	default:
		m.log.Info("handover canceled; the topic is writable again", "topic", t.Name, "cluster", loglimit.Text(previous))
	}
	m.partitionsMoved(old, t)
	if len(t.Partitions) != len(old.Partitions) {
		m.log.Info("partitions added", "topic", t.Name, "partitions", len(t.Partitions), "previous_partitions", len(old.Partitions))
		m.warnIfKeysMove(t)
	}
	before, after := settings.Load(old.Settings), settings.Load(t.Settings)
	for _, name := range changedConfigs(before, after) {
		m.log.Info("topic config changed", "topic", t.Name, "config", name,
			"value", configValue(after, name, settings.Topic), "previous", configValue(before, name, settings.Topic))
	}
}

// isSplit reports whether a topic should be kept together, and its partitions want different nodes.
func isSplit(t *metadata.Topic) bool {
	if settings.TopicPlacement(t.Settings) != settings.PlaceTogether {
		return false
	}

	first := metadata.NodesOf(t.Partitions[0].Placement().Wanted)
	return slices.ContainsFunc(t.Partitions, func(p metadata.Partition) bool {
		return !slices.Equal(metadata.NodesOf(p.Placement().Wanted), first)
	})
}

// warnOfSplit names the command that gathers a topic. It suggests --include-pinned only if the
// topic needs it, because that flag also undoes an operator's choices for other topics.
func (m *Metadata) warnOfSplit(t *metadata.Topic) {
	command := "oncemq cluster rebalance"
	if slices.ContainsFunc(t.Partitions, func(p metadata.Partition) bool { return p.Placement().Pinned }) {
		command += " --include-pinned"
	}

	m.log.Warn("partitions of a topic that is kept together have different replicas or preferred leaders", "topic", t.Name,
		"hint", command+" gathers them, unless that would exceed partition.max.per.node, fill a disk or cost a rack")
}

// warnIfKeysMove warns about new partitions of a topic whose idempotency keys hold per partition.
func (m *Metadata) warnIfKeysMove(t *metadata.Topic) {
	keys := settings.TopicKeys(t.Settings)
	if keys.By == settings.KeyByNone || keys.AcrossPartitions() {
		return
	}
	attrs := []any{"topic", t.Name}
	if keys.By != settings.KeyByContent {
		attrs = append(attrs, "hint", "set dedup.scope=topic")
	}
	m.log.Warn("partitions added to a topic with idempotency keys; a resend that now goes to another partition is stored again", attrs...)
}

// TopicDeleted logs the deletion of a topic.
func (m *Metadata) TopicDeleted(t *metadata.Topic) {
	delete(m.topics, t.ID)
	if m.Live.Load() {
		m.log.Info("topic deleted", topicAttrs(t)...)
	}
}

// BrokersChanged logs the dynamic broker settings that differ from those at the previous call.
func (m *Metadata) BrokersChanged(view *metadata.View) {
	old := m.brokers
	m.brokers = view
	if !m.Live.Load() {
		return
	}
	logNode := func(node int32, label any) {
		before, after := settings.Load(old.Settings(node)), settings.Load(view.Settings(node))
		for _, name := range changedConfigs(before, after) {
			m.log.Info("broker config changed", "node", label, "config", name,
				"value", configValue(after, name, settings.Broker), "previous", configValue(before, name, settings.Broker))
		}
	}
	logNode(metadata.AllNodes, "all")
	for _, b := range view.Brokers() {
		logNode(b.ID, b.ID)
	}
}

func topicAttrs(t *metadata.Topic) []any {
	return []any{"topic", t.Name, "topic_id", base64.RawURLEncoding.EncodeToString(t.ID[:]), "partitions", len(t.Partitions)}
}

// changedConfigs returns the sorted names that were set, changed or removed.
func changedConfigs(before, after metadata.Settings) []string {
	names := slices.AppendSeq(slices.Collect(maps.Keys(before)), maps.Keys(after))
	slices.Sort(names)
	return slices.DeleteFunc(slices.Compact(names), func(name string) bool {
		old, wasSet := before[name]
		value, isSet := after[name]
		return wasSet == isSet && old == value
	})
}

// configValue returns a value for the log. It hides passwords, and settings that only a newer
// version knows, which could be passwords.
func configValue(values metadata.Settings, name string, lookup func(string) (settings.Setting, error)) string {
	value, isSet := values[name]
	if !isSet {
		return "(default)"
	}
	if s, err := lookup(name); err != nil || s.Type.Sensitive() {
		return "(hidden)"
	}
	return loglimit.Text(value)
}

func formatTopicConfigs(values metadata.Settings) string {
	var pairs []string
	for _, name := range slices.Sorted(maps.Keys(values)) {
		pairs = append(pairs, name+"="+configValue(values, name, settings.Topic))
	}
	return loglimit.Text(strings.Join(pairs, " "))
}

// partitionsMoved logs the replica changes that have started or completed between two versions of a
// topic.
func (m *Metadata) partitionsMoved(old, t *metadata.Topic) {
	for i, before := range old.Partitions {
		if now := t.Partitions[i]; !before.Equal(now) {
			m.logMove("partition", before.Placement(), now.Placement(), "topic", t.Name, "partition", i)
		}
	}
}

// QuorumMoved logs the start or the end of a replica change in the metadata group.
func (m *Metadata) QuorumMoved(before, now metadata.Placement) {
	if m.Live.Load() {
		m.logMove("metadata group", before, now)
	}
}

func (m *Metadata) logMove(subject string, before, now metadata.Placement, attrs ...any) {
	attrs = append(attrs, "replicas", humanize.IDs(metadata.NodesOf(now.Wanted)))
	if len(now.Observers) > 0 {
		attrs = append(attrs, "observers", humanize.IDs(metadata.NodesOf(now.Observers)))
	}
	if len(now.Lost) > 0 {
		attrs = append(attrs, "replacing", humanize.IDs(metadata.NodesOf(now.Lost)))
	}
	switch {
	case now.Settled() && !before.Settled():
		m.log.Info(subject+" reassignment completed", attrs...)
	case !now.Settled() && (!slices.Equal(before.Wanted, now.Wanted) || before.Settled()):
		m.log.Info(subject+" reassignment started", append(attrs, "previous_replicas", humanize.IDs(metadata.NodesOf(before.Wanted)))...)
	}
}
