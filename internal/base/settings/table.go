package settings

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"
)

// Type is the type of a setting, numbered as in DescribeConfigs.
type Type int8

const (
	boolean Type = 1 + iota
	text
	integer
	short
	long
	double
	list
	class
	password
)

// Sensitive reports whether the value must be hidden from clients.
func (t Type) Sensitive() bool { return t == password }

// List reports whether the value is a comma-separated list.
func (t Type) List() bool { return t == list }

// Values of Setting.Dynamic, named for use in the table.
const (
	dynamic = true
	static  = false
)

// Setting describes one broker or topic setting.
type Setting struct {
	Name string
	Type Type
	// Default is the default as an operator would write it. If it is empty, Fallback may have one.
	Default string
	// Min and Max are the inclusive limits of a number.
	Min, Max int64
	// Dynamic reports whether a broker setting can change at run time. Topic settings always can.
	Dynamic bool
	// Fallback names the broker setting that applies when this one is unset, if any.
	Fallback string
	// Help is a one-line description, or the reason why the setting has no effect.
	Help string

	// put stores a validated number, or 0 and 1 for false and true, or the bits of a double. It is
	// nil if the setting has no effect.
	put func(*Values, int64)
}

// SequenceReuseSetting is the name of both the broker setting and the topic setting.
const SequenceReuseSetting = "producer.sequence.reuse"

// maxDurationMillis is the longest duration: 100 years.
const maxDurationMillis = 100 * 365 * 24 * 3600 * 1000

// batchBytesMax is the largest batch that nodes can replicate.
const batchBytesMax = 64 << 20

// putDuration returns a put function for a duration given in unit. A negative number means
// unlimited and is stored as -1 ns. A duration above 100 years is stored as 100 years.
func putDuration(field func(*Values) *time.Duration, unit time.Duration) func(*Values, int64) {
	return func(v *Values, n int64) {
		*field(v) = -1
		if n >= 0 {
			*field(v) = time.Duration(min(n, maxDurationMillis/unit.Milliseconds())) * unit
		}
	}
}

// putRetention returns the put function for the retention time in unit. A time above 100 years is
// unlimited.
func putRetention(unit time.Duration) func(*Values, int64) {
	put := putDuration(func(v *Values) *time.Duration { return &v.Retention }, unit)
	return func(v *Values, n int64) {
		if n > maxDurationMillis/unit.Milliseconds() {
			n = -1
		}
		put(v, n)
	}
}

// clamped returns a put function that replaces a number outside low to high by the closest limit.
func clamped(low, high int64, put func(*Values, int64)) func(*Values, int64) {
	return func(v *Values, n int64) { put(v, min(max(n, low), high)) }
}

// putNumber returns a put function for an integer field.
func putNumber[N int | int16 | int32 | int64](field func(*Values) *N) func(*Values, int64) {
	return func(v *Values, n int64) { *field(v) = N(n) }
}

// putCleanerRate stores log.cleaner.io.max.bytes.per.second, which Kafka defines as a double.
func putCleanerRate(v *Values, bits int64) {
	v.CleanerRate = Unthrottled
	if rate := math.Float64frombits(uint64(bits)); rate < 1<<62 {
		v.CleanerRate = max(int64(rate), 1)
	}
}

func putMinDirtyRatio(v *Values, bits int64) { v.MinDirtyRatio = math.Float64frombits(uint64(bits)) }

// table holds the broker settings that have an effect, sorted by name. If several settings fill one
// field, the last one that is set wins.
var table = []Setting{
	{"allow.everyone.if.no.acl.found", boolean, "false", 0, 0, static, "", "Enforced ACLs deny what no ACL allows. Allow User:* instead, or use `oncemq acl mode audit`.", nil},
	{"authorizer.class.name", text, "", 0, 0, static, "", "If set, a cluster whose ACL mode was never set enforces ACLs. Needs a super user.",
		func(v *Values, n int64) { v.Authorizer = n > 0 }},
	{"auto.create.topics.enable", boolean, "true", 0, 0, static, "", "Create a missing topic when a client that allows auto-creation requests it, unless a topic of that name had idempotency keys when it was deleted.",
		func(v *Values, n int64) { v.AutoCreateTopics = n == 1 }},
	{"auto.leader.rebalance.enable", boolean, "true", 0, 0, static, "", "Move leadership to each partition's preferred (first) replica whenever it can lead.",
		func(v *Values, n int64) { v.LeaderBalance = n == 1 }},
	{"compression.gzip.level", integer, "-1", -1, 9, dynamic, "", "Compression level if compression.type is gzip. -1: the codec's default.",
		putNumber(func(v *Values) *int { return &v.GzipLevel })},
	{"compression.lz4.level", integer, "9", 1, 17, dynamic, "", "Compression level if compression.type is lz4.",
		putNumber(func(v *Values) *int { return &v.LZ4Level })},
	{"compression.type", text, "producer", 0, 0, dynamic, "", "Codec of stored batches. A batch that arrives in another codec is recompressed. producer: store batches as received.",
		putNumber(func(v *Values) *int { return &v.CompressionType })},
	{"compression.zstd.level", integer, "3", -131072, 22, dynamic, "", "Compression level if compression.type is zstd.",
		putNumber(func(v *Values) *int { return &v.ZstdLevel })},
	{"connections.max.idle.ms", long, "600000", math.MinInt64, math.MaxInt64, static, "", "Time after which an idle connection is closed. Negative: never.",
		putDuration(func(v *Values) *time.Duration { return &v.ConnectionIdleMax }, time.Millisecond)},
	{"connections.max.reauth.ms", long, "0", 0, math.MaxInt64, static, "", "Time within which a SASL client must re-authenticate. 0: only when its token expires.",
		putDuration(func(v *Values) *time.Duration { return &v.ReauthenticationMax }, time.Millisecond)},
	{"dedup.memory.bytes", long, "536870912", 1 << 20, 1 << 40, static, "", "Memory for the idempotency keys of all partitions on a node. Beyond it, new keys are written to disk early and more lookups read the disk. A container's memory limit lowers the default.",
		putNumber(func(v *Values) *int64 { return &v.KeyMemoryBytes })},
	{"default.replication.factor", integer, "-1", -1, math.MaxInt16, static, "", "Replication factor of a topic created without one. -1: 3, or the number of nodes if lower.",
		putNumber(func(v *Values) *int16 { return &v.Replication })},
	{"disk.low.water.bytes", long, "0", 0, 1 << 50, static, "", "Free disk space below which new batches are rejected with KAFKA_STORAGE_ERROR (56). 0: 256 MiB, at most 5% of the disk.",
		putNumber(func(v *Values) *int64 { return &v.DiskLowWaterBytes })},
	{"disk.reserve.bytes", long, "0", 0, 1 << 50, static, "", "Disk space reserved for batches already accepted when the disk fills up. 0: 64 MiB, at most 2% of the disk.",
		putNumber(func(v *Values) *int64 { return &v.DiskReserveBytes })},
	{deadLetterPrefixSetting, text, "dlq.", 0, 0, dynamic, "", "Prefix that the name of a share group's dead-letter topic must have. Empty: any name.", putText},
	{"fetch.max.bytes", integer, "57671680", 1024, math.MaxInt32, static, "", "Maximum size of a fetch response, capped at 1 GiB. A single larger batch is still returned.",
		clamped(0, 1<<30, putNumber(func(v *Values) *int { return &v.FetchBytes }))},
	{"follower.replication.throttled.rate", long, "9223372036854775807", 0, math.MaxInt64, dynamic, "", "Bytes per second that a node receives for new replicas. It replaces replica.catchup.rate for the replicas that a topic lists in follower.replication.throttled.replicas.",
		putNumber(func(v *Values) *int64 { return &v.FollowerThrottledRate })},
	{"group.consumer.assignment.interval.ms", integer, "1000", 0, math.MaxInt32, static, "", "Minimum time between two assignments of a consumer group that uses group.protocol=consumer.",
		putDuration(func(v *Values) *time.Duration { return &v.AssignmentInterval }, time.Millisecond)},
	{"group.consumer.assignors", list, "uniform,range", 0, 0, static, "", "Assignors that members with group.protocol=consumer may choose. The first is the default.",
		putList},
	{"group.consumer.heartbeat.interval.ms", integer, "5000", 1, math.MaxInt32, static, "", "Heartbeat interval of members with group.protocol=consumer.",
		putDuration(func(v *Values) *time.Duration { return &v.ConsumerHeartbeat }, time.Millisecond)},
	{"group.consumer.max.assignment.interval.ms", integer, "15000", 0, math.MaxInt32, static, "", "Maximum assignment interval, for the broker and for a consumer group.",
		putDuration(func(v *Values) *time.Duration { return &v.AssignmentIntervalMax }, time.Millisecond)},
	{"group.consumer.max.heartbeat.interval.ms", integer, "15000", 1, math.MaxInt32, static, "", "Maximum heartbeat interval, for the broker and for a consumer group.",
		putDuration(func(v *Values) *time.Duration { return &v.ConsumerHeartbeatMax }, time.Millisecond)},
	{"group.consumer.max.session.timeout.ms", integer, "60000", 1, math.MaxInt32, static, "", "Maximum session timeout, for the broker and for a consumer group.",
		putDuration(func(v *Values) *time.Duration { return &v.ConsumerSessionMax }, time.Millisecond)},
	{"group.consumer.max.size", integer, "2147483647", 1, math.MaxInt32, static, "", "Maximum number of members in a consumer group that uses group.protocol=consumer.",
		putNumber(func(v *Values) *int { return &v.ConsumerGroupSize })},
	{migrationPolicy, text, "bidirectional", 0, 0, static, "", "How a consumer group with members may change its protocol. upgrade: from classic to consumer. downgrade: back.",
		putNumber(func(v *Values) *int { return &v.ConsumerMigration })},
	{"group.consumer.min.assignment.interval.ms", integer, "0", 0, math.MaxInt32, static, "", "Minimum assignment interval, for the broker and for a consumer group.",
		putDuration(func(v *Values) *time.Duration { return &v.AssignmentIntervalMin }, time.Millisecond)},
	{"group.consumer.min.heartbeat.interval.ms", integer, "5000", 1, math.MaxInt32, static, "", "Minimum heartbeat interval, for the broker and for a consumer group.",
		putDuration(func(v *Values) *time.Duration { return &v.ConsumerHeartbeatMin }, time.Millisecond)},
	{"group.consumer.min.session.timeout.ms", integer, "45000", 1, math.MaxInt32, static, "", "Minimum session timeout, for the broker and for a consumer group.",
		putDuration(func(v *Values) *time.Duration { return &v.ConsumerSessionMin }, time.Millisecond)},
	{"group.consumer.session.timeout.ms", integer, "45000", 1, math.MaxInt32, static, "", "Time after which a silent member with group.protocol=consumer is removed.",
		putDuration(func(v *Values) *time.Duration { return &v.ConsumerSession }, time.Millisecond)},
	{"group.coordinator.rebalance.protocols", list, "classic,consumer,streams", 0, 0, static, "", "Enabled consumer group protocols. classic is required. Share groups work whether or not share is listed, and streams is not supported.",
		putList},
	{"group.initial.rebalance.delay.ms", integer, "3000", math.MinInt32, math.MaxInt32, static, "", "Time a new consumer group waits for more members before its first rebalance.",
		clamped(0, math.MaxInt32, putDuration(func(v *Values) *time.Duration { return &v.GroupInitialDelay }, time.Millisecond))},
	{"group.max.session.timeout.ms", integer, "1800000", math.MinInt32, math.MaxInt32, static, "", "Maximum session.timeout.ms that a consumer may request.",
		clamped(0, math.MaxInt32, putDuration(func(v *Values) *time.Duration { return &v.GroupSessionMax }, time.Millisecond))},
	{"group.max.size", integer, "2147483647", 1, math.MaxInt32, static, "", "Maximum number of members in a consumer group.",
		putNumber(func(v *Values) *int { return &v.GroupSize })},
	{"group.min.session.timeout.ms", integer, "6000", math.MinInt32, math.MaxInt32, static, "", "Minimum session.timeout.ms that a consumer may request.",
		clamped(0, math.MaxInt32, putDuration(func(v *Values) *time.Duration { return &v.GroupSessionMin }, time.Millisecond))},
	{"group.share.delivery.count.limit", integer, "-1", -1, 10, static, "", "Number of times that a share group delivers a record before it gives up: at least group.share.min.delivery.count.limit, or -1 for no limit. The default is 5 for a group with a dead-letter topic. As a group config, -1 needs cluster version 6.",
		putNumber(func(v *Values) *int64 { return &v.ShareDeliveries })},
	{"group.share.heartbeat.interval.ms", integer, "5000", 1, math.MaxInt32, static, "", "Heartbeat interval of the members of a share group.",
		putDuration(func(v *Values) *time.Duration { return &v.ShareHeartbeat }, time.Millisecond)},
	{"group.share.max.delivery.count.limit", integer, "10", 5, 25, static, "", "Maximum delivery count limit, for the broker and for a share group.",
		putNumber(func(v *Values) *int64 { return &v.ShareDeliveriesMax })},
	{"group.share.max.heartbeat.interval.ms", integer, "15000", 1, math.MaxInt32, static, "", "Maximum heartbeat interval, for the broker and for a share group.",
		putDuration(func(v *Values) *time.Duration { return &v.ShareHeartbeatMax }, time.Millisecond)},
	{"group.share.max.partition.max.record.locks", integer, "4000", 2000, 10_000, static, "", "Maximum limit on a partition's record locks, for the broker and for a share group.",
		putNumber(func(v *Values) *int64 { return &v.ShareLocksMax })},
	{"group.share.max.record.lock.duration.ms", integer, "60000", 30_000, 3_600_000, static, "", "Maximum lock duration, for the broker and for a share group.",
		putDuration(func(v *Values) *time.Duration { return &v.ShareLockDurationMax }, time.Millisecond)},
	{"group.share.max.session.timeout.ms", integer, "60000", 1, math.MaxInt32, static, "", "Maximum session timeout, for the broker and for a share group.",
		putDuration(func(v *Values) *time.Duration { return &v.ShareSessionMax }, time.Millisecond)},
	{"group.share.max.share.sessions", integer, "2000", 1, math.MaxInt32, static, "", "Maximum number of share sessions on a node. A member has one on each node that it reads from.",
		putNumber(func(v *Values) *int { return &v.ShareSessions })},
	{"group.share.max.size", integer, "200", 1, 1000, static, "", "Maximum number of members in a share group.",
		putNumber(func(v *Values) *int { return &v.ShareGroupSize })},
	{"group.share.min.delivery.count.limit", integer, "2", 2, 5, static, "", "Minimum delivery count limit, for the broker and for a share group.",
		putNumber(func(v *Values) *int64 { return &v.ShareDeliveriesMin })},
	{"group.share.min.heartbeat.interval.ms", integer, "5000", 1, math.MaxInt32, static, "", "Minimum heartbeat interval, for the broker and for a share group.",
		putDuration(func(v *Values) *time.Duration { return &v.ShareHeartbeatMin }, time.Millisecond)},
	{"group.share.min.partition.max.record.locks", integer, "100", 100, 2000, static, "", "Minimum limit on a partition's record locks, for the broker and for a share group.",
		putNumber(func(v *Values) *int64 { return &v.ShareLocksMin })},
	{"group.share.min.record.lock.duration.ms", integer, "15000", 1000, 30_000, static, "", "Minimum lock duration, for the broker and for a share group.",
		putDuration(func(v *Values) *time.Duration { return &v.ShareLockDurationMin }, time.Millisecond)},
	{"group.share.min.session.timeout.ms", integer, "45000", 1, math.MaxInt32, static, "", "Minimum session timeout, for the broker and for a share group.",
		putDuration(func(v *Values) *time.Duration { return &v.ShareSessionMin }, time.Millisecond)},
	{"group.share.partition.max.record.locks", integer, "2000", 100, 10_000, static, "", "Maximum number of records of one partition that a share group has locked, or that await a dead letter. Delayed and held records do not count.",
		putNumber(func(v *Values) *int64 { return &v.ShareLocks })},
	{"group.share.record.lock.duration.ms", integer, "30000", 1000, 3_600_000, static, "", "Time for which a delivered record is locked to a member of a share group.",
		putDuration(func(v *Values) *time.Duration { return &v.ShareLockDuration }, time.Millisecond)},
	{"group.share.session.timeout.ms", integer, "45000", 1, math.MaxInt32, static, "", "Time after which a silent member of a share group is removed.",
		putDuration(func(v *Values) *time.Duration { return &v.ShareSession }, time.Millisecond)},
	{"leader.imbalance.check.interval.seconds", long, "300", 1, math.MaxInt64, static, "", "Interval between checks for preferred leader election.",
		putDuration(func(v *Values) *time.Duration { return &v.LeaderBalanceInterval }, time.Second)},
	{"leader.replication.throttled.rate", long, "9223372036854775807", 0, math.MaxInt64, dynamic, "", "Bytes per second that a node sends to new replicas. It replaces replica.catchup.rate for the leaders that a topic lists in leader.replication.throttled.replicas.",
		putNumber(func(v *Values) *int64 { return &v.LeaderThrottledRate })},
	{"log.cleaner.backoff.ms", long, "15000", 0, math.MaxInt64, dynamic, "", "Interval between checks for partitions to compact.",
		putDuration(func(v *Values) *time.Duration { return &v.CleanerBackoff }, time.Millisecond)},
	{"log.cleaner.dedupe.buffer.size", long, "134217728", math.MinInt64, math.MaxInt64, dynamic, "", "Memory for the key maps of all cleaner threads, allocated on demand. A partition with more keys takes several passes. At least 1 KiB is used. A container's memory limit lowers the default.",
		clamped(1<<10, 1<<40, putNumber(func(v *Values) *int64 { return &v.CleanerMapBytes }))},
	{"log.cleaner.delete.retention.ms", long, "86400000", 0, math.MaxInt64, dynamic, "", "Minimum time for which a compacted topic keeps a tombstone. A consumer that reads from the start must reach the end within it.",
		putDuration(func(v *Values) *time.Duration { return &v.DeleteRetention }, time.Millisecond)},
	{"log.cleaner.enable", boolean, "true", 0, 0, static, "", "Run the log cleaner. false: this node's replicas of compacted topics keep growing.",
		func(v *Values, n int64) { v.CleanerEnabled = n == 1 }},
	{"log.cleaner.io.max.bytes.per.second", double, "1.7976931348623157E308", 0, math.MaxInt64, dynamic, "", "Bytes per second that all cleaner threads together read and write.",
		putCleanerRate},
	{"log.cleaner.max.compaction.lag.ms", long, "9223372036854775807", 1, math.MaxInt64, dynamic, "", "Age at which a record is compacted whatever the dirty ratio. Must be at least the minimum lag.",
		putDuration(func(v *Values) *time.Duration { return &v.CompactionMaxLag }, time.Millisecond)},
	{"log.cleaner.min.cleanable.ratio", double, "0.5", 0, 1, dynamic, "", "Fraction of a partition's bytes that must be uncompacted before it is compacted again.",
		putMinDirtyRatio},
	{"log.cleaner.min.compaction.lag.ms", long, "0", 0, math.MaxInt64, dynamic, "", "Minimum time for which a record stays uncompacted.",
		putDuration(func(v *Values) *time.Duration { return &v.CompactionMinLag }, time.Millisecond)},
	{"log.cleaner.threads", integer, "1", 0, math.MaxInt32, dynamic, "", "Number of partitions that a node compacts at once, capped at 64. 0 pauses the log cleaner.",
		clamped(0, 64, putNumber(func(v *Values) *int { return &v.CleanerThreads }))},
	{"log.cleanup.policy", list, "delete", 0, 0, dynamic, "", "How old records are removed. delete: by retention time and size. compact: all but the newest record of each key. Empty: never.",
		putList},
	{"log.erase.interval.ms", long, "1800000", 1, math.MaxInt64, static, "", "Interval between rounds that erase deleted records and credentials from files that are still in use. A round copies up to one segment for each partition with such records.",
		putDuration(func(v *Values) *time.Duration { return &v.EraseInterval }, time.Millisecond)},
	{"log.message.compressed.check.enable", boolean, "true", 0, 0, static, "", "Decompress produced batches to validate their records. If false, malformed records reach the consumers, and timestamps come from the batch header.",
		func(v *Values, n int64) { v.CompressedCheck = n == 1 }},
	{"log.message.timestamp.after.max.ms", long, "3600000", 0, math.MaxInt64, dynamic, "", "Maximum time by which a record's timestamp may be ahead of the broker's clock.",
		putNumber(func(v *Values) *int64 { return &v.TimestampAfterMax })},
	{"log.message.timestamp.before.max.ms", long, "9223372036854775807", 0, math.MaxInt64, dynamic, "", "Maximum time by which a record's timestamp may be behind the broker's clock.",
		putNumber(func(v *Values) *int64 { return &v.TimestampBeforeMax })},
	{"log.message.timestamp.type", text, "CreateTime", 0, 0, dynamic, "", "Timestamp that records get. CreateTime: the producer's. LogAppendTime: the leader's clock.",
		func(v *Values, n int64) { v.LogAppendTime = n == 1 }},
	{"log.retention.bytes", long, "-1", math.MinInt64, math.MaxInt64, dynamic, "", "Retention size per partition. The oldest segment is deleted if at least this much remains. Negative: no limit.",
		putNumber(func(v *Values) *int64 { return &v.RetentionBytes })},
	{"log.retention.check.interval.ms", long, "300000", 1, math.MaxInt64, static, "", "Interval between checks for segments to delete or roll.",
		putDuration(func(v *Values) *time.Duration { return &v.RetentionInterval }, time.Millisecond)},
	{"log.retention.hours", integer, "-1", math.MinInt32, math.MaxInt32, static, "", "Retention time. A segment is deleted when its newest record is older than this. Negative, or above 100 years: no limit.",
		putRetention(time.Hour)},
	{"log.retention.minutes", integer, "", math.MinInt32, math.MaxInt32, static, "log.retention.hours", "Retention time in minutes. Overrides log.retention.hours.",
		putRetention(time.Minute)},
	{"log.retention.ms", long, "", math.MinInt64, math.MaxInt64, dynamic, "log.retention.minutes", "Retention time in milliseconds. Overrides log.retention.minutes and log.retention.hours.",
		putRetention(time.Millisecond)},
	{"log.roll.hours", integer, "168", 1, math.MaxInt32, static, "", "Age after which a segment is rolled, so that the next record starts a new one.",
		putDuration(func(v *Values) *time.Duration { return &v.SegmentAge }, time.Hour)},
	{"log.roll.ms", long, "", 1, math.MaxInt64, dynamic, "log.roll.hours", "Segment roll age in milliseconds. Overrides log.roll.hours.",
		putDuration(func(v *Values) *time.Duration { return &v.SegmentAge }, time.Millisecond)},
	{"log.scrub.interval.ms", long, "604800000", 1, math.MaxInt64, static, "", "Time between the starts of two passes of the scrubber, which verifies all segments and snapshots.",
		putDuration(func(v *Values) *time.Duration { return &v.ScrubInterval }, time.Millisecond)},
	{"log.scrub.rate", long, "8388608", 0, math.MaxInt64, static, "", "Bytes per second that the scrubber reads. 0 turns it off.",
		putNumber(func(v *Values) *int64 { return &v.ScrubRate })},
	{"log.segment.bytes", integer, "1073741824", 64 << 10, math.MaxInt32, dynamic, "", "Maximum size of a segment. Only a single larger batch can exceed it.",
		putNumber(func(v *Values) *int64 { return &v.SegmentBytes })},
	{"log.segment.entries", integer, "262144", 16, 1 << 20, static, "", "Maximum number of batches in a segment. Limits how much of each partition a restart reads.",
		putNumber(func(v *Values) *int { return &v.SegmentEntries })},
	{"max.connections", integer, "10000", 0, math.MaxInt32, dynamic, "", "Maximum number of client connections. Further connections are closed.",
		clamped(0, 1<<30, putNumber(func(v *Values) *int { return &v.Connections }))},
	{"max.connections.per.ip", integer, "2147483647", 0, math.MaxInt32, dynamic, "", "Maximum number of connections from one IP address to the Kafka listeners. 0 needs overrides.",
		putNumber(func(v *Values) *int { return &v.ConnectionsPerIP })},
	{connectionOverrides, text, "", 0, 0, dynamic, "", "Limits that replace max.connections.per.ip for single IP addresses.", putText},
	{"max.incremental.fetch.session.cache.slots", integer, "1000", 0, math.MaxInt32, static, "", "Maximum number of fetch sessions. A consumer without one lists all its partitions in every fetch.",
		func(v *Values, n int64) { v.FetchSessions = cmp.Or(int(n), -1) }},
	{"message.max.bytes", integer, "1048588", 0, math.MaxInt32, dynamic, "", "Maximum size of a record batch, after compression, capped at 64 MiB.",
		clamped(0, batchBytesMax, putNumber(func(v *Values) *int { return &v.MessageBytes }))},
	{"min.insync.replicas", integer, "1", 1, math.MaxInt32, dynamic, "", "Minimum number of replicas that must fsync a batch before an acks=all request succeeds, capped at the replication factor. A majority is always required.",
		putNumber(func(v *Values) *int { return &v.MinInSync })},
	{"node.dead.ms", long, "1800000", -1, math.MaxInt64, static, "", "Time after which a silent node's replicas move to spare nodes. -1: never.",
		putDuration(func(v *Values) *time.Duration { return &v.NodeDead }, time.Millisecond)},
	{"num.partitions", integer, "1", 1, 10_000, static, "", "Partition count of a topic created without one.",
		putNumber(func(v *Values) *int32 { return &v.NumPartitions })},
	{"offset.metadata.max.bytes", integer, "4096", math.MinInt32, math.MaxInt32, static, "", "Maximum size of the metadata committed with an offset.",
		clamped(0, math.MaxInt32, putNumber(func(v *Values) *int { return &v.OffsetMetadataBytes }))},
	{"offsets.retention.check.interval.ms", long, "600000", 1, math.MaxInt64, static, "", "Interval between checks for committed offsets that have expired or whose topic was deleted.",
		putDuration(func(v *Values) *time.Duration { return &v.OffsetsInterval }, time.Millisecond)},
	{"offsets.retention.minutes", integer, "-1", -1, math.MaxInt32, static, "", "Time after which the committed offsets of a consumer group without members expire. -1: never.",
		putDuration(func(v *Values) *time.Duration { return &v.OffsetsRetention }, time.Minute)},
	{"offsets.topic.num.partitions", integer, "50", 1, 10_000, static, "", "Partition count of __consumer_offsets, applied when the topic is created.",
		putNumber(func(v *Values) *int32 { return &v.OffsetsPartitions })},
	{"offsets.topic.replication.factor", short, "-1", -1, math.MaxInt16, static, "", "Replication factor of __consumer_offsets, applied when the topic is created. -1: 3, or the number of nodes if lower.",
		putNumber(func(v *Values) *int16 { return &v.OffsetsReplication })},
	{"offsets.topic.segment.bytes", integer, "104857600", 1, math.MaxInt32, static, "", "Segment size of __consumer_offsets, applied when the topic is created. At least 64 KiB are used.",
		clamped(64<<10, math.MaxInt32, putNumber(func(v *Values) *int64 { return &v.OffsetsSegmentBytes }))},
	{"partition.max.per.node", integer, "200000", 1, 200_000, static, "", "Maximum number of partition replicas on a node. A topic that would exceed it is rejected; existing replicas are always opened.",
		putNumber(func(v *Values) *int { return &v.PartitionsPerNode })},
	{"producer.id.eviction.min.age.ms", long, "900000", 0, maxDurationMillis, dynamic, "", "Minimum idle time before a producer can be evicted at a producer limit.",
		putDuration(func(v *Values) *time.Duration { return &v.ProducerEvictionMinAge }, time.Millisecond)},
	{"producer.id.expiration.check.interval.ms", long, "600000", 1, maxDurationMillis, static, "", "Interval between checks for expired producers.",
		putDuration(func(v *Values) *time.Duration { return &v.ProducerExpiryInterval }, time.Millisecond)},
	{"producer.id.expiration.ms", long, "2592000000", 1, maxDurationMillis, dynamic, "", "Idle time after which a partition expires a producer's state.",
		putDuration(func(v *Values) *time.Duration { return &v.ProducerExpiration }, time.Millisecond)},
	{"producer.id.max.per.node", integer, "2000000", 1, 100_000_000, static, "", "Maximum number of producer states across all partitions on a node.",
		putNumber(func(v *Values) *int { return &v.ProducersPerNode })},
	{"producer.id.max.per.partition", integer, "100000", 1, 5_000_000, dynamic, "", "Maximum number of producer states per partition.",
		putNumber(func(v *Values) *int { return &v.ProducersPerPartition })},
	{SequenceReuseSetting, text, "reject", 0, 0, dynamic, "", "What happens to a batch with the sequence numbers of a stored batch but other records, unless the topic has dedup.by and all of them have idempotency keys. acknowledge: it succeeds and is not stored. reject: it fails with OUT_OF_ORDER_SEQUENCE_NUMBER (45).",
		func(v *Values, n int64) { v.RejectSequenceReuse = n == 1 }},
	{"queued.max.request.bytes", long, "268435456", math.MinInt64, math.MaxInt64, static, "", "Maximum size of the produce requests in flight on all connections. At the limit, the broker stops reading. Uncommitted batches may use another 50% of this size. 0 or negative: no limit. A container's memory limit lowers the default.",
		func(v *Values, n int64) { v.QueuedRequestBytes = cmp.Or(min(n, 1<<60), -1) }},
	{"replica.balance", text, "join", 0, 0, static, "", "When replicas move to even out the nodes. off: only on request; join: also after a node has joined, or has returned after node.dead.ms; always: also every 5 minutes.",
		putNumber(func(v *Values) *int { return &v.ReplicaBalance })},
	{"replica.catchup.rate", long, "104857600", 1, math.MaxInt64, dynamic, "", "Bytes per second that a node sends to new replicas, in addition to what is produced meanwhile.",
		putNumber(func(v *Values) *int64 { return &v.CatchUpRate })},
	{"replica.lag.time.max.ms", long, "30000", 1, math.MaxInt64, static, "", "Time after which a follower that has not caught up with the leader leaves the ISR.",
		putDuration(func(v *Values) *time.Duration { return &v.ReplicaLagMax }, time.Millisecond)},
	{"replica.selector.class", text, rackAwareSelector, 0, 0, static, "", "Replica that a consumer with client.rack reads from: an in-sync one in its rack, or always the leader.",
		func(v *Values, n int64) { v.FollowerFetching = n == 0 }},
	{"socket.request.max.bytes", integer, "104857600", 1, math.MaxInt32, static, "", "Maximum size of a produce request, and of the requests in flight on one connection, capped at 1 GiB. Other request types have lower limits.",
		clamped(1, 1<<30, putNumber(func(v *Values) *int { return &v.RequestBytes }))},
	{superUsers, text, "", 0, 0, static, "", "Principals that need no ACLs on this node, separated by semicolons.", putText},
	{"transaction.max.timeout.ms", integer, "3600000", 1, math.MaxInt32, static, "", "Maximum transaction.timeout.ms that a producer may ask for.",
		putDuration(func(v *Values) *time.Duration { return &v.TransactionTimeoutMax }, time.Millisecond)},
	{"transaction.state.log.min.isr", integer, "2", 1, math.MaxInt32, static, "", "min.insync.replicas of __transaction_state, capped at its replication factor and applied when the topic is created.",
		putNumber(func(v *Values) *int { return &v.TransactionsMinInSync })},
	{"transaction.state.log.num.partitions", integer, "50", 1, math.MaxInt32, static, "", "Partition count of __transaction_state, capped at 10000 and applied when the topic is created.",
		clamped(1, 10_000, putNumber(func(v *Values) *int32 { return &v.TransactionsPartitions }))},
	{"transaction.state.log.replication.factor", short, "-1", -1, math.MaxInt16, static, "", "Replication factor of __transaction_state, applied when the topic is created. -1: 3, or the number of nodes if lower.",
		putNumber(func(v *Values) *int16 { return &v.TransactionsReplication })},
	{"transaction.state.log.segment.bytes", integer, "104857600", 1, math.MaxInt32, static, "", "Segment size of __transaction_state, applied when the topic is created. At least 64 KiB are used.",
		clamped(64<<10, math.MaxInt32, putNumber(func(v *Values) *int64 { return &v.TransactionsSegmentBytes }))},
	{"transactional.id.expiration.ms", integer, "604800000", 1, math.MaxInt32, static, "", "Idle time after which a transactional ID without an open transaction expires.",
		putDuration(func(v *Values) *time.Duration { return &v.TransactionalIDExpiration }, time.Millisecond)},
	{TransactionsSetting, boolean, "false", 0, 0, dynamic, "", "Whether producers may use transactions. Applies to the whole cluster. At startup, true sets the initial value of a cluster that never had one; `oncemq transaction enable` and `disable` change it later. Open transactions can still end after it is turned off.",
		func(v *Values, n int64) { v.TransactionsEnabled = n == 1 }},
	{"unclean.leader.election.enable", boolean, "false", 0, 0, static, "", "A replica that lacks acknowledged records never becomes the leader.", nil},
	{"wal.bytes", long, "268435456", 0, 1 << 36, static, "", "Maximum size of the write-ahead log, in which small writes of all partitions share one fsync. Capped at 5% of the disk. A value below 16384 turns it off, and each partition then fsyncs its own writes.",
		putNumber(func(v *Values) *int64 { return &v.WALBytes })},
}

// Supported returns the broker settings that OnceMQ implements, sorted by name.
func Supported() []Setting { return slices.Clone(table) }

// Help returns the supported settings with their defaults and descriptions, for a help text.
func Help() string {
	var b strings.Builder
	for _, s := range table {
		fmt.Fprintf(&b, "  %s=%s\n%s", s.Name, s.Default, wrapHelp(s.Help))
	}
	return b.String()
}

// wrapHelp indents a description and wraps it at 100 columns.
func wrapHelp(help string) string {
	const indent, width = "     ", 100 // every word adds one more space
	wrapped, line := "", indent
	for word := range strings.FieldsSeq(help) {
		if len(line)+1+len(word) > width {
			wrapped, line = wrapped+line+"\n", indent
		}
		line += " " + word
	}
	return wrapped + line + "\n"
}
