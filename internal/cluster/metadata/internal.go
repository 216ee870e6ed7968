package metadata

import (
	"strconv"

	"github.com/oncemq/oncemq/internal/base/settings"
)

// OffsetsTopic stores consumer groups and their committed offsets.
const OffsetsTopic = "__consumer_offsets"

// internalTopics lists the topics that only brokers write to. Clients cannot add partitions to
// them, and their replication grows with the cluster.
//
// Applying a metadata command reads the order of the rows, Name, note and Permanent. All releases
// must agree on the result, so these never change, and a new topic may be created only from a new
// cluster version on.
var internalTopics = [...]Traits{
	{
		Name:        OffsetsTopic,
		Spec:        offsetsSpec,
		Coordinated: true,
		Backup:      BackupFirst, // no committed offset may be ahead of the records
	},
	{
		Name:             TransactionsTopic,
		Spec:             transactionsSpec,
		CheckCreate:      (*View).checkTransactionsEnabled,
		Coordinated:      true,
		Permanent:        true,        // decided transactions would never get their markers
		LeaderNeedsSpace: true,        // no transaction begins below the low-water mark
		Backup:           BackupNever, // a restored coordinator must not finish what the cut left open
	},
	{
		Name:         ConflictsTopic,
		note:         conflictsNote,
		NoAutoCreate: true,
		Spec:         conflictsSpec,
		Defaults:     ConflictsSettings,
		Protect:      keepConflictsSettings,
		Backup:       BackupLast, // every dropped conflict must be in this topic
	},
}

// Traits say how a topic differs from an ordinary one, whose Traits are all zero. An internal topic
// has at least a Name and a Spec. Traits must not be modified.
type Traits struct {
	Name string
	// note is for a name that earlier releases have allowed, and that clients may therefore still
	// use. It is the hidden setting that tells the internal topic from an ordinary one.
	note string
	// NoAutoCreate means that a Metadata request does not create an ordinary topic with such a name.
	NoAutoCreate bool

	// Spec returns what a node with these settings creates when the topic is first needed.
	Spec func(s *settings.Values, defaultReplication int16) TopicSpec
	// CheckCreate fails if the topic may not be created yet.
	CheckCreate func(*View) error
	// Permanent means that the topic cannot be deleted.
	Permanent bool

	// Defaults returns the settings that take the place of the brokers' defaults. Protect rejects a
	// client's change of the settings, or returns it with the Defaults for those that it resets.
	Defaults func() Settings
	Protect  func(Change) (Change, error)

	// Coordinated means that coordinators keep their state in the topic. They remove its outdated
	// records themselves, so retention, compaction, idempotency keys and DeleteRecords do not apply.
	// Its writes continue below the disk's low-water mark, and a corrupt replica is not served for
	// reading.
	Coordinated bool
	// LeaderNeedsSpace means that a Coordinated replica reports a low disk, although it still stores
	// batches, so that another one can lead.
	LeaderNeedsSpace bool

	Backup BackupOrder
}

// BackupOrder says when a backup copies a topic.
type BackupOrder int

// The values of BackupOrder. A topic that is never copied is restored empty.
const (
	BackupOrdinary BackupOrder = iota
	BackupFirst
	BackupLast
	BackupNever
)

// TopicSpec is what an internal topic is created with.
type TopicSpec struct {
	Partitions  int32
	Replication int16
	Settings    Settings
}

var ordinaryTraits Traits

// TraitsOf returns the Traits that go with a name. Unlike Topic.Traits, it cannot tell whether an
// ordinary topic has taken the name.
func TraitsOf(name string) *Traits {
	for i := range internalTopics {
		if internalTopics[i].Name == name {
			return &internalTopics[i]
		}
	}
	return &ordinaryTraits
}

// Traits returns how the topic differs from an ordinary one.
func (t *Topic) Traits() *Traits {
	traits := TraitsOf(t.Name)
	if traits.note != "" && t.Settings[traits.note] == "" {
		return &ordinaryTraits
	}
	return traits
}

// Internal reports whether only brokers write to the topic.
func (t *Topic) Internal() bool { return t.Traits() != &ordinaryTraits }

// IsCoordinatorTopic reports whether the topic with this name is Coordinated.
func IsCoordinatorTopic(name string) bool { return TraitsOf(name).Coordinated }

// CoordinatorMessageBytes is max.message.bytes of the coordinators' topics. One record holds all
// members of a consumer group, and package classic uses up to this size.
const CoordinatorMessageBytes = 32 << 20

func coordinatorSettings(segmentBytes int64) Settings {
	return Settings{
		"retention.ms":      "-1",
		"retention.bytes":   "-1",
		"segment.bytes":     strconv.FormatInt(segmentBytes, 10),
		"max.message.bytes": strconv.Itoa(CoordinatorMessageBytes),
	}
}

func offsetsSpec(s *settings.Values, defaultReplication int16) TopicSpec {
	return TopicSpec{
		Partitions:  s.OffsetsPartitions,
		Replication: replicationOr(s.OffsetsReplication, defaultReplication),
		Settings:    coordinatorSettings(s.OffsetsSegmentBytes),
	}
}

func transactionsSpec(s *settings.Values, defaultReplication int16) TopicSpec {
	spec := TopicSpec{
		Partitions:  s.TransactionsPartitions,
		Replication: replicationOr(s.TransactionsReplication, defaultReplication),
		Settings:    coordinatorSettings(s.TransactionsSegmentBytes),
	}
	spec.Settings["min.insync.replicas"] = strconv.Itoa(min(s.TransactionsMinInSync, int(spec.Replication)))
	return spec
}

func conflictsSpec(s *settings.Values, defaultReplication int16) TopicSpec {
	return TopicSpec{
		Partitions:  ConflictsPartitions,
		Replication: replicationOr(s.OffsetsReplication, defaultReplication),
		Settings:    ConflictsSettings(),
	}
}

func replicationOr(configured, defaultReplication int16) int16 {
	if configured < 0 {
		return defaultReplication
	}
	return configured
}
