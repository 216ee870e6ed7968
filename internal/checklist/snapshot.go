package checklist

import (
	"strconv"
	"strings"
	"time"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/wire"
)

// minInSyncSetting has no constant in package settings.
const minInSyncSetting = "min.insync.replicas"

// The settings that a Snapshot needs of each node, topic and share group.
var (
	NodeSettings  = []string{minInSyncSetting, settings.SequenceReuseSetting}
	GroupSettings = []string{
		settings.DeadLetterTopicSetting, settings.DeadLetterCopySetting, settings.ShareDeliveriesSetting,
		settings.ShareBackoffSetting, "share.auto.offset.reset", "share.isolation.level",
	}
	TopicSettings = []string{
		settings.KeyBySetting, "dedup.header", settings.KeyScopeSetting, settings.KeyConflictSetting,
		settings.KeyHeaderMatchSetting, settings.KeyWindowSetting, settings.KeyMissingSetting, settings.KeysMaxSetting,
		minInSyncSetting, settings.SequenceReuseSetting, settings.DeadLetterQueueSetting,
		"cleanup.policy", "retention.ms", "retention.bytes",
	}
)

// Snapshot is what the brokers have reported. An error says why the values next to it are unknown.
type Snapshot struct {
	// Err means that nothing is known. Outdated means that all of it may have changed.
	Err, Outdated error

	Version    int16  // the cluster version
	Nodes      []Node // without the removed ones
	ClusterErr error

	ACLs    adminapi.ACLMode
	ACLsErr error
	// PublicACLs are those that apply to clients without a login, if ACLs are enforced.
	PublicACLs    []adminapi.ACL
	PublicACLsErr error

	// Topics are the selected topics, and SkippedTopics counts the others.
	Topics        []Topic
	SkippedTopics int
	// TopicsErrs say why Topics may lack some, and PaymentsErrs why it may lack payment topics.
	TopicsErrs, PaymentsErrs []error
	// PaymentsNamed means that the user has said which topics keep payments.
	PaymentsNamed bool

	Groups     []Group
	GroupsErrs []error

	MirrorsErr error // why it is unknown which topics are mirrors
}

// Configs are the effective settings of a node, topic or group.
type Configs struct {
	Values map[string]string
	// Own has the settings that are set on this very topic or group, or on a node while it runs.
	Own map[string]bool
	// Default has the settings that nobody has set, here or for the brokers.
	Default map[string]bool
	Err     error
}

// Node is a member of the cluster.
type Node struct {
	ID      int32
	Leaving bool // it is being decommissioned
	// VersionMax is the highest cluster version that the node supports, or 0 if it is down.
	VersionMax int16
	Configs    Configs
}

// Topic is a selected topic.
type Topic struct {
	Name     string
	Internal bool // only brokers write to it
	Payments bool // the user has named it as a payment topic
	// Queue means that it is the dead-letter topic or the retry topic of a share group.
	Queue      bool
	Partitions int
	Replicas   int // of the partition that has the fewest
	Configs    Configs
	Mirror     *Mirror // nil for other topics

	// KeyStats has an entry for each partition that has responded, if the topic has idempotency keys.
	KeyStats    []wire.KeyStats
	KeyStatsErr error

	// Batches are the newest batches of some partitions, if NeedsIdempotence.
	Batches    []Batch
	BatchesErr error
}

// Keys returns the topic's settings of idempotency keys.
func (t *Topic) Keys() settings.Keys { return settings.TopicKeys(t.Configs.Values) }

// HasKeys reports whether the topic is known to have idempotency keys that applications choose.
func (t *Topic) HasKeys() bool { return t.IsOrdinary() && t.Keys().By != settings.KeyByNone }

// NeedsIdempotence reports whether only an idempotent producer keeps a retry out of the topic.
func (t *Topic) NeedsIdempotence() bool {
	return t.IsOrdinary() && t.Mirror == nil && t.Configs.Err == nil && !t.HasKeys()
}

// IsOrdinary reports whether applications write to the topic.
func (t *Topic) IsOrdinary() bool { return !t.Internal && !t.Queue }

// retentionLimits returns the names of the settings by which the topic deletes old records.
func (t *Topic) retentionLimits() (names []string) {
	for _, name := range []string{"retention.ms", "retention.bytes"} {
		if t.Configs.Values[name] != "-1" && strings.Contains(t.Configs.Values["cleanup.policy"], "delete") {
			names = append(names, name)
		}
	}
	return names
}

// Mirror is the state of a topic that is a mirror.
type Mirror struct {
	Problem string // as in `oncemq mirror status`, or empty
	Err     error
}

// Batch is a stored batch that a producer has sent.
type Batch struct {
	Partition  int32
	Offset     int64
	Age        time.Duration // of its newest timestamp
	Idempotent bool
}

// Group is a share group.
type Group struct {
	Name    string
	Configs Configs
	// DeadLettersMissing means that the group's dead-letter topic does not exist, and
	// DeadLettersDisabled that the topic does not accept dead letters.
	DeadLettersMissing, DeadLettersDisabled bool
	DeadLettersErr                          error
	// Topics are those that the group is known to read.
	Topics    []string
	TopicsErr error
}

// KeepsFailedRecords reports whether the group has dead letters from which a record can be retried.
func (g *Group) KeepsFailedRecords() bool {
	hasTopic := g.DeadLetterTopic() != "" && !g.DeadLettersMissing && !g.DeadLettersDisabled
	return hasTopic && g.Configs.Values[settings.DeadLetterCopySetting] == "true"
}

// RetriesForever reports whether the group has no dead letters because it never gives up on a record.
func (g *Group) RetriesForever() bool {
	return g.DeadLetterTopic() == "" && g.Configs.Values[settings.ShareDeliveriesSetting] == strconv.Itoa(settings.UnlimitedDeliveries)
}

// DeadLetterTopic returns the name of the group's dead-letter topic, or "" if it has none.
func (g *Group) DeadLetterTopic() string { return g.Configs.Values[settings.DeadLetterTopicSetting] }
