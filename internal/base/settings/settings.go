// Package settings defines the broker, topic and group settings: names, types, defaults, limits,
// descriptions and precedence. Names are Kafka's where Kafka has the setting, and so are the
// defaults that lose no data. Every setting of Kafka 4.4 is known; one without an effect in OnceMQ
// accepts only its default, unless every value is harmless.
//
// Invariants:
//
//  1. There is one table. Parsing, DescribeConfigs, the help text and the docs are generated from
//     it or tested against it.
//  2. An unknown name, a duplicate name or a value out of range is an error. The ranges are
//     Kafka's; where this broker has a narrower limit, Values holds the limit.
//  3. No duration in Values exceeds 100 years, so adding one to a time in any unit cannot overflow.
//
// An operator's NAME=VALUE becomes a field of Values. Dynamic changes are stored in the
// cluster metadata, and each node applies them with Values.With and, per topic, Values.ForTopic.
package settings

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/oncemq/oncemq/internal/base/secret"
)

// Values holds the effective settings of a broker, all within their limits.
type Values struct {
	AutoCreateTopics  bool          // auto.create.topics.enable
	CatchUpRate       int64         // replica.catchup.rate, in bytes per second
	ConnectionIdleMax time.Duration // connections.max.idle.ms; negative: no limit
	CompressedCheck   bool          // log.message.compressed.check.enable
	CompressionType   int           // compression.type: 0 for producer, or else 1 plus the codec's number
	GzipLevel         int           // compression.gzip.level
	LZ4Level          int           // compression.lz4.level
	ZstdLevel         int           // compression.zstd.level
	Connections       int           // max.connections
	DiskLowWaterBytes int64         // disk.low.water.bytes; 0: derived from the disk size
	DiskReserveBytes  int64         // disk.reserve.bytes; 0: derived from the disk size
	FetchBytes        int           // fetch.max.bytes
	// max.incremental.fetch.session.cache.slots; negative: none
	FetchSessions         int
	FollowerThrottledRate int64         // follower.replication.throttled.rate, or Unthrottled
	FollowerFetching      bool          // replica.selector.class
	GroupInitialDelay     time.Duration // group.initial.rebalance.delay.ms
	GroupSessionMax       time.Duration // group.max.session.timeout.ms
	GroupSessionMin       time.Duration // group.min.session.timeout.ms
	GroupSize             int           // group.max.size
	KeyMemoryBytes        int64         // dedup.memory.bytes
	LeaderBalance         bool          // auto.leader.rebalance.enable
	LeaderBalanceInterval time.Duration // leader.imbalance.check.interval.seconds
	LeaderThrottledRate   int64         // leader.replication.throttled.rate, or Unthrottled
	LogAppendTime         bool          // log.message.timestamp.type
	MessageBytes          int           // message.max.bytes
	MinInSync             int           // min.insync.replicas
	NodeDead              time.Duration // node.dead.ms; negative: never
	NumPartitions         int32         // num.partitions
	OffsetMetadataBytes   int           // offset.metadata.max.bytes
	OffsetsInterval       time.Duration // offsets.retention.check.interval.ms
	OffsetsPartitions     int32         // offsets.topic.num.partitions
	// offsets.topic.replication.factor; negative: min(3, nodes)
	OffsetsReplication     int16
	OffsetsRetention       time.Duration // offsets.retention.minutes; negative: no limit
	OffsetsSegmentBytes    int64         // offsets.topic.segment.bytes
	PartitionsPerNode      int           // partition.max.per.node
	ProducerEvictionMinAge time.Duration // producer.id.eviction.min.age.ms
	ProducerExpiration     time.Duration // producer.id.expiration.ms
	ProducerExpiryInterval time.Duration // producer.id.expiration.check.interval.ms
	ProducersPerNode       int           // producer.id.max.per.node
	ProducersPerPartition  int           // producer.id.max.per.partition
	QueuedRequestBytes     int64         // queued.max.request.bytes; negative: no limit
	ReplicaBalance         int           // replica.balance
	ReplicaLagMax          time.Duration // replica.lag.time.max.ms
	Replication            int16         // default.replication.factor; negative: min(3, nodes)
	RequestBytes           int           // socket.request.max.bytes
	Retention              time.Duration // log.retention.ms, .minutes or .hours; negative: no limit
	RetentionBytes         int64         // log.retention.bytes; negative: no limit
	RetentionInterval      time.Duration // log.retention.check.interval.ms
	SegmentAge             time.Duration // log.roll.ms or log.roll.hours
	EraseInterval          time.Duration // log.erase.interval.ms
	ScrubInterval          time.Duration // log.scrub.interval.ms
	ScrubRate              int64         // log.scrub.rate, in bytes per second; 0: no scrubbing
	SegmentBytes           int64         // log.segment.bytes
	SegmentEntries         int           // log.segment.entries
	TimestampAfterMax      int64         // log.message.timestamp.after.max.ms, in milliseconds
	TimestampBeforeMax     int64         // log.message.timestamp.before.max.ms, in milliseconds
	WALBytes               int64         // wal.bytes; 0: no write-ahead log

	CleanupPolicy    List          // log.cleanup.policy: PolicyCompact, PolicyDelete, both or neither
	CleanerBackoff   time.Duration // log.cleaner.backoff.ms; may be 0
	CleanerEnabled   bool          // log.cleaner.enable
	CleanerMapBytes  int64         // log.cleaner.dedupe.buffer.size, for all threads together
	CleanerRate      int64         // log.cleaner.io.max.bytes.per.second, at least 1, or Unthrottled
	CleanerThreads   int           // log.cleaner.threads; may be 0
	CompactionMaxLag time.Duration // log.cleaner.max.compaction.lag.ms
	CompactionMinLag time.Duration // log.cleaner.min.compaction.lag.ms
	DeleteRetention  time.Duration // log.cleaner.delete.retention.ms
	MinDirtyRatio    float64       // log.cleaner.min.cleanable.ratio

	AssignmentInterval    time.Duration // group.consumer.assignment.interval.ms; see GroupTiming
	AssignmentIntervalMax time.Duration // group.consumer.max.assignment.interval.ms
	AssignmentIntervalMin time.Duration // group.consumer.min.assignment.interval.ms
	ConsumerAssignors     List          // group.consumer.assignors; never empty
	ConsumerGroupSize     int           // group.consumer.max.size
	ConsumerHeartbeat     time.Duration // group.consumer.heartbeat.interval.ms; see GroupTiming
	ConsumerHeartbeatMax  time.Duration // group.consumer.max.heartbeat.interval.ms
	ConsumerHeartbeatMin  time.Duration // group.consumer.min.heartbeat.interval.ms
	ConsumerMigration     int           // group.consumer.migration.policy
	ConsumerSession       time.Duration // group.consumer.session.timeout.ms; see GroupTiming
	ConsumerSessionMax    time.Duration // group.consumer.max.session.timeout.ms
	ConsumerSessionMin    time.Duration // group.consumer.min.session.timeout.ms
	RebalanceProtocols    List          // group.coordinator.rebalance.protocols

	ShareDeliveries      int64         // group.share.delivery.count.limit; see ForShareGroup
	ShareDeliveriesMax   int64         // group.share.max.delivery.count.limit
	ShareDeliveriesMin   int64         // group.share.min.delivery.count.limit
	ShareGroupSize       int           // group.share.max.size
	ShareHeartbeat       time.Duration // group.share.heartbeat.interval.ms; see ForShareGroup
	ShareHeartbeatMax    time.Duration // group.share.max.heartbeat.interval.ms
	ShareHeartbeatMin    time.Duration // group.share.min.heartbeat.interval.ms
	ShareLockDuration    time.Duration // group.share.record.lock.duration.ms; see ForShareGroup
	ShareLockDurationMax time.Duration // group.share.max.record.lock.duration.ms
	ShareLockDurationMin time.Duration // group.share.min.record.lock.duration.ms
	ShareLocks           int64         // group.share.partition.max.record.locks; see ForShareGroup
	ShareLocksMax        int64         // group.share.max.partition.max.record.locks
	ShareLocksMin        int64         // group.share.min.partition.max.record.locks
	ShareSession         time.Duration // group.share.session.timeout.ms; see ForShareGroup
	ShareSessionMax      time.Duration // group.share.max.session.timeout.ms
	ShareSessionMin      time.Duration // group.share.min.session.timeout.ms
	ShareSessions        int           // group.share.max.share.sessions
	Share                ShareOptions  // only ForShareGroup changes them
	DeadLetterPrefix     string        // errors.deadletterqueue.topic.name.prefix
	DeadLetterQueue      bool          // errors.deadletterqueue.group.enable, which only ForTopic changes

	Authorizer          bool          // authorizer.class.name is set
	SuperUsers          string        // super.users; see SplitSuperUsers
	ReauthenticationMax time.Duration // connections.max.reauth.ms; 0: no limit

	ConnectionsPerIP    int    // max.connections.per.ip
	ConnectionOverrides string // max.connections.per.ip.overrides; see ParseConnectionOverrides

	TransactionsEnabled       bool          // transactions.enable
	TransactionTimeoutMax     time.Duration // transaction.max.timeout.ms
	TransactionalIDExpiration time.Duration // transactional.id.expiration.ms
	TransactionsMinInSync     int           // transaction.state.log.min.isr
	TransactionsPartitions    int32         // transaction.state.log.num.partitions
	TransactionsReplication   int16         // transaction.state.log.replication.factor; negative: min(3, nodes)
	TransactionsSegmentBytes  int64         // transaction.state.log.segment.bytes

	RejectSequenceReuse bool // producer.sequence.reuse

	Keys Keys // dedup.*, which only ForTopic changes

	// configured are the settings that do not have their default, so that no note replaces it.
	configured settingSet
}

// Defaults returns the default values of all settings.
func Defaults() Values {
	v := Values{Keys: defaultKeys}
	for _, s := range table {
		if s.Default != "" {
			mustSet(s, &v)
		}
	}
	return v
}

func mustSet(s Setting, v *Values) {
	if err := s.set(v, s.Default); err != nil {
		// a bug in the table
		panic(fmt.Sprintf("settings: invalid default for %s: %v", s.Name, err))
	}
}

// ParseMap validates NAME=VALUE assignments and returns the values as text, by name. Durations and
// sizes with units become plain numbers. Its errors are usage errors that state the valid input.
func ParseMap(assignments []string) (map[string]string, error) {
	given := make(map[string]string)
	for _, a := range assignments {
		name, value, err := Cut(a)
		if err != nil {
			return nil, err
		}
		s, err := Broker(name)
		if err != nil {
			return nil, fmt.Errorf("%w (`oncemq help serve` lists them)", err)
		}
		if _, duplicate := given[name]; duplicate {
			return nil, fmt.Errorf("%s is set more than once", name)
		}
		plain, err := Normalize(name, value)
		if err == nil {
			given[name], err = s.Canonical(plain)
		}
		if err != nil && s.Type.Sensitive() {
			return nil, fmt.Errorf("%s: %s", name, s.Help)
		}
		if err != nil && strings.HasSuffix(name, ".url") {
			return nil, fmt.Errorf("invalid value %q for %s: %w", secret.HideInLocation(value), name, err)
		}
		if err != nil {
			return nil, fmt.Errorf("invalid value %q for %s: %w", secret.HideInURL(value), name, err)
		}
	}
	return given, nil
}

// Check returns an error if settings conflict. Only the settings of all sources together must pass.
func (v Values) Check() error {
	if !v.RebalanceProtocols.Contains(ProtocolClassic) {
		return errors.New("group.coordinator.rebalance.protocols must include classic")
	}
	return cmp.Or(v.CheckCompactionLags(), v.CheckConnectionLimits(), v.checkTimeouts("group."), v.checkShareLimits("group."))
}

// With returns v with the given broker settings applied. It ignores unknown names and invalid
// values, which a newer version may have stored.
func (v Values) With(set map[string]string) Values { return v.apply(table, set) }

// ForTopic returns v with a topic's overrides applied.
func (v Values) ForTopic(set map[string]string) Values {
	if len(set) == 0 {
		return v
	}
	return v.apply(topics, set)
}

// apply applies settings in table order, so among log.retention.hours, .minutes and .ms the finest
// unit comes last and wins. A note applies only to a setting that no source has set.
func (v Values) apply(table []Setting, set map[string]string) Values {
	ofSource := sourceDefaults[set[KeyBySetting]]
	for _, s := range table {
		if value, ok := loadValue(set, s.Name); ok && s.set(&v, value) == nil {
			v.configured |= settingSets[s.Name]
		} else if value, ok := notedDefault(set, s.Name); ok && v.configured&settingSets[s.Name] == 0 {
			_ = s.set(&v, value) // an invalid value leaves v unchanged
		} else if value, ok := ofSource[s.Name]; ok {
			_ = s.set(&v, value) // the table's values are valid
		}
	}
	return v
}

// Cut splits NAME=VALUE and trims white space around both parts.
func Cut(assignment string) (name, value string, err error) {
	name, value, ok := strings.Cut(assignment, "=")
	if !ok || strings.Contains(name, ":") {
		if at := strings.IndexAny(assignment, ": "); at >= 0 { // a password may follow
			assignment = assignment[:at+1] + secret.Hidden
		}
		return "", "", fmt.Errorf("%q is not NAME=VALUE", assignment)
	}
	return strings.TrimSpace(name), strings.TrimSpace(value), nil
}

// The values of Values.ReplicaBalance.
const (
	BalanceOff = iota
	BalanceOnJoin
	BalanceAlways
)

// The items of Values.CleanupPolicy. With neither, a topic keeps all records.
const (
	PolicyCompact = "compact"
	PolicyDelete  = "delete"
)

// CheckCompactionLags returns an error if the maximum compaction lag is below the minimum.
func (v Values) CheckCompactionLags() error {
	if v.CompactionMaxLag < v.CompactionMinLag {
		return fmt.Errorf("max.compaction.lag.ms (%d) must be at least min.compaction.lag.ms (%d)",
			v.CompactionMaxLag.Milliseconds(), v.CompactionMinLag.Milliseconds())
	}
	return nil
}
