package settings

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Type is the type of a value, by Kafka's number.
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

// Sensitive: nobody is told the value.
func (t Type) Sensitive() bool { return t == password }

// List: the value is words with commas between them.
func (t Type) List() bool { return t == list }

// What can be changed while brokers run, and what cannot.
const (
	dynamic = true
	static  = false
)

// Setting is a row of the table: a setting of brokers, or of topics.
type Setting struct {
	Name string
	Type Type
	// Default is the value as an operator would write it; "": there is none, and Instead may have one.
	Default string
	// Min and Max are the bounds of a number. A Min of -1 stands for no bound at all, and is the only number below 1 then.
	Min, Max int64
	// Dynamic: it can be changed while brokers run. What topics have always can.
	Dynamic bool
	// Instead is the setting of brokers that counts where this one is not set; "": none.
	Fallback string
	// Help is one line that says what the setting does, or why it does nothing.
	Help string

	// put stores a number within the bounds, or 0 and 1 for false and true. It is nil when nothing but Default is possible.
	put func(*Values, int64)
}

// longest is the longest duration in milliseconds: 100 years.
const maxDurationMillis = 100 * 365 * 24 * 3600 * 1000

// lasting makes put of a duration in a unit. Every negative number means for ever, and becomes -1 ns.
func putDuration(field func(*Values) *time.Duration, unit time.Duration) func(*Values, int64) {
	return func(v *Values, n int64) { *field(v) = max(time.Duration(n)*unit, -1) }
}

// number makes put of a number.
func putNumber[N int | int16 | int32 | int64](field func(*Values) *N) func(*Values, int64) {
	return func(v *Values, n int64) { *field(v) = N(n) }
}

// table holds the settings of brokers that have an effect, in order of the names. Where several settings fill one field, that
// order is also the order in which they give way: the last one that is given counts.
var table = []Setting{
	{"auto.create.topics.enable", boolean, "true", 0, 0, static, "", "a topic is created when a client that allows it first asks for it",
		func(v *Values, n int64) { v.AutoCreateTopics = n == 1 }},
	{"auto.leader.rebalance.enable", boolean, "true", 0, 0, static, "", "the first replica of a partition leads it whenever it can",
		func(v *Values, n int64) { v.LeaderBalance = n == 1 }},
	{"connections.max.idle.ms", long, "600000", -1, maxDurationMillis, static, "", "a connection on which nothing happens for so long is closed; -1: never",
		putDuration(func(v *Values) *time.Duration { return &v.ConnectionIdleMax }, time.Millisecond)},
	{"default.replication.factor", integer, "-1", -1, math.MaxInt16, static, "", "replicas of a topic's partitions when the client names no number; -1: 3, or as many as there are nodes",
		putNumber(func(v *Values) *int16 { return &v.Replication })},
	{"disk.low.water.bytes", long, "0", 0, 1 << 50, static, "", "below so much free space no new batch is taken (56); 0: 256 MiB, at most a twentieth of the disk",
		putNumber(func(v *Values) *int64 { return &v.DiskLowWaterBytes })},
	{"disk.reserve.bytes", long, "0", 0, 1 << 50, static, "", "space held back for what is accepted when the disk is full; 0: 64 MiB, at most a fiftieth of the disk",
		putNumber(func(v *Values) *int64 { return &v.DiskReserveBytes })},
	{"fetch.max.bytes", integer, "57671680", 1024, 1 << 30, static, "", "the most that one fetch returns, but for a single batch that is larger",
		putNumber(func(v *Values) *int { return &v.FetchBytes })},
	{"group.initial.rebalance.delay.ms", integer, "3000", 0, math.MaxInt32, static, "", "how long a new consumer group waits for further members before it divides the partitions",
		putDuration(func(v *Values) *time.Duration { return &v.GroupInitialDelay }, time.Millisecond)},
	{"group.max.session.timeout.ms", integer, "1800000", 1, math.MaxInt32, static, "", "the longest session.timeout.ms that a consumer may have",
		putDuration(func(v *Values) *time.Duration { return &v.GroupSessionMax }, time.Millisecond)},
	{"group.max.size", integer, "2147483647", 1, math.MaxInt32, static, "", "the most members that a consumer group has",
		putNumber(func(v *Values) *int { return &v.GroupSize })},
	{"group.min.session.timeout.ms", integer, "6000", 1, math.MaxInt32, static, "", "the shortest session.timeout.ms that a consumer may have",
		putDuration(func(v *Values) *time.Duration { return &v.GroupSessionMin }, time.Millisecond)},
	{"leader.imbalance.check.interval.seconds", long, "300", 1, maxDurationMillis / 1000, static, "", "how often it is looked whether the first replicas lead",
		putDuration(func(v *Values) *time.Duration { return &v.LeaderBalanceInterval }, time.Second)},
	{"log.message.compressed.check.enable", boolean, "true", 0, 0, static, "", "compressed batches are inflated and their records checked; false: producers are trusted with them",
		func(v *Values, n int64) { v.CompressedCheck = n == 1 }},
	{"log.message.timestamp.after.max.ms", long, "3600000", 0, math.MaxInt64, dynamic, "", "a record whose timestamp lies further ahead of the broker's clock is refused",
		putNumber(func(v *Values) *int64 { return &v.TimestampAfterMax })},
	{"log.message.timestamp.before.max.ms", long, "9223372036854775807", 0, math.MaxInt64, dynamic, "", "a record whose timestamp lies further behind the broker's clock is refused",
		putNumber(func(v *Values) *int64 { return &v.TimestampBeforeMax })},
	{"log.retention.bytes", long, "-1", -1, math.MaxInt64, dynamic, "", "a partition's oldest segment is deleted when at least this much stays without it; -1: no bound",
		putNumber(func(v *Values) *int64 { return &v.RetentionBytes })},
	{"log.retention.check.interval.ms", long, "300000", 1, maxDurationMillis, static, "", "how often segments are looked for that are to be deleted or rolled",
		putDuration(func(v *Values) *time.Duration { return &v.RetentionInterval }, time.Millisecond)},
	{"log.retention.hours", integer, "168", -1, maxDurationMillis / 3600_000, static, "", "a segment is deleted when its newest record is older than this; -1: never",
		putDuration(func(v *Values) *time.Duration { return &v.Retention }, time.Hour)},
	{"log.retention.minutes", integer, "", -1, maxDurationMillis / 60_000, static, "log.retention.hours", "the same in minutes; counts instead of the hours",
		putDuration(func(v *Values) *time.Duration { return &v.Retention }, time.Minute)},
	{"log.retention.ms", long, "", -1, maxDurationMillis, dynamic, "log.retention.minutes", "the same in milliseconds; counts instead of the minutes and the hours",
		putDuration(func(v *Values) *time.Duration { return &v.Retention }, time.Millisecond)},
	{"log.roll.hours", integer, "168", 1, maxDurationMillis / 3600_000, static, "", "a segment that is older than this is rolled: the next record begins a new one",
		putDuration(func(v *Values) *time.Duration { return &v.SegmentAge }, time.Hour)},
	{"log.roll.ms", long, "", 1, maxDurationMillis, dynamic, "log.roll.hours", "the same in milliseconds; counts instead of the hours",
		putDuration(func(v *Values) *time.Duration { return &v.SegmentAge }, time.Millisecond)},
	{"log.segment.bytes", integer, "1073741824", 64 << 10, math.MaxInt32, dynamic, "", "the size of a segment, which only a single larger batch exceeds",
		putNumber(func(v *Values) *int64 { return &v.SegmentBytes })},
	{"log.segment.entries", integer, "262144", 16, 1 << 20, static, "", "the most batches that a segment has: what a restart must read of each partition",
		putNumber(func(v *Values) *int { return &v.SegmentEntries })},
	{"max.connections", integer, "10000", 1, 1 << 30, static, "", "a further connection is closed when it is accepted",
		putNumber(func(v *Values) *int { return &v.Connections })},
	{"max.incremental.fetch.session.cache.slots", integer, "1000", 0, 100_000, static, "", "consumers whose partitions are remembered between their fetches; others name all of them each time",
		func(v *Values, n int64) { v.FetchSessions = cmp.Or(int(n), -1) }},
	{"message.max.bytes", integer, "1048588", 1024, 64 << 20, dynamic, "", "the largest batch that is stored, compressed as it comes",
		putNumber(func(v *Values) *int { return &v.MessageBytes })},
	{"min.insync.replicas", integer, "1", 1, math.MaxInt16, dynamic, "", "on so many disks a batch must be, and on those of a majority, before acks=all is answered",
		putNumber(func(v *Values) *int { return &v.MinInSync })},
	{"num.partitions", integer, "1", 1, 10_000, static, "", "partitions of a topic when the client names no number",
		putNumber(func(v *Values) *int32 { return &v.NumPartitions })},
	{"offset.metadata.max.bytes", integer, "4096", 0, math.MaxInt32, static, "", "the longest text that a consumer can commit with an offset",
		putNumber(func(v *Values) *int { return &v.OffsetMetadataBytes })},
	{"offsets.retention.check.interval.ms", long, "600000", 1, maxDurationMillis, static, "", "how often committed offsets are looked for that are to be forgotten, or whose topic was deleted",
		putDuration(func(v *Values) *time.Duration { return &v.OffsetsInterval }, time.Millisecond)},
	{"offsets.retention.minutes", integer, "10080", 1, maxDurationMillis / 60_000, static, "", "a committed offset is forgotten when its group has had no members for so long",
		putDuration(func(v *Values) *time.Duration { return &v.OffsetsRetention }, time.Minute)},
	{"offsets.topic.num.partitions", integer, "50", 1, 10_000, static, "", "partitions of __consumer_offsets, when it is created",
		putNumber(func(v *Values) *int32 { return &v.OffsetsPartitions })},
	{"offsets.topic.replication.factor", short, "-1", -1, math.MaxInt16, static, "", "replicas of the partitions of __consumer_offsets, when it is created; -1: 3, or as many as there are nodes",
		putNumber(func(v *Values) *int16 { return &v.OffsetsReplication })},
	{"offsets.topic.segment.bytes", integer, "104857600", 64 << 10, math.MaxInt32, static, "", "the size of a segment of __consumer_offsets, when that is created",
		putNumber(func(v *Values) *int64 { return &v.OffsetsSegmentBytes })},
	{"producer.id.eviction.min.age.ms", long, "900000", 0, maxDurationMillis, dynamic, "", "a producer that sent something less long ago is not forgotten for want of room",
		putDuration(func(v *Values) *time.Duration { return &v.ProducerEvictionMinAge }, time.Millisecond)},
	{"producer.id.expiration.check.interval.ms", long, "600000", 1, maxDurationMillis, static, "", "how often producers are looked for that are to be forgotten",
		putDuration(func(v *Values) *time.Duration { return &v.ProducerExpiryInterval }, time.Millisecond)},
	{"producer.id.expiration.ms", long, "86400000", 1, maxDurationMillis, dynamic, "", "a partition forgets a producer that sent it nothing for so long",
		putDuration(func(v *Values) *time.Duration { return &v.ProducerExpiration }, time.Millisecond)},
	{"producer.id.max.per.node", integer, "2000000", 1, 100_000_000, static, "", "the most producers that all partitions remember together",
		putNumber(func(v *Values) *int { return &v.ProducersPerNode })},
	{"producer.id.max.per.partition", integer, "100000", 1, 5_000_000, dynamic, "", "the most producers that a partition remembers",
		putNumber(func(v *Values) *int { return &v.ProducersPerPartition })},
	{"queued.max.request.bytes", long, "268435456", -1, 1 << 40, static, "", "produces that are not answered yet, of all connections; beyond it connections are not read; -1: no bound",
		putNumber(func(v *Values) *int64 { return &v.QueuedRequestBytes })},
	{"replica.lag.time.max.ms", long, "30000", 1, maxDurationMillis, static, "", "a replica that did not have all of the leader's log for so long is not in sync",
		putDuration(func(v *Values) *time.Duration { return &v.ReplicaLagMax }, time.Millisecond)},
	{"socket.request.max.bytes", integer, "104857600", 1024, 1 << 30, static, "", "the largest produce request, and the most that one connection has unanswered; other requests have lower bounds",
		putNumber(func(v *Values) *int { return &v.RequestBytes })},
	{"unclean.leader.election.enable", boolean, "false", 0, 0, static, "", "a replica that lacks what was acknowledged never becomes the leader", nil},
}

// All are the settings of brokers that have an effect, in order of their names.
func Supported() []Setting { return slices.Clone(table) }

// Effective says whether the setting has an effect here, and so other values than its default.
func (s Setting) Effective() bool { return s.put != nil }

// Allowed says in words which values there are.
func (s Setting) Allowed() string {
	switch {
	case s.put == nil:
		return s.Default
	case s.Type == boolean:
		return "true, false"
	case s.Min == -1:
		return fmt.Sprintf("-1, 1 to %d", s.Max)
	default:
		return fmt.Sprintf("%d to %d", s.Min, s.Max)
	}
}

// Check says what is wrong with a value.
func (s Setting) Validate(value string) error { return s.set(&Values{}, value) }

func (s Setting) set(v *Values, value string) error {
	if s.put == nil {
		if !s.isDefault(value) {
			return fmt.Errorf("only %q is possible: %s", s.Default, s.Help)
		}
		return nil
	}
	if s.Type == boolean {
		on, err := ParseBool(value)
		n := int64(0)
		if on {
			n = 1
		}
		if err == nil {
			s.put(v, n)
		}
		return err
	}
	n, err := ParseInt(value, s.Min, s.Max)
	switch {
	case n == 0 && s.Min == -1: // or err, which would speak of 0 as well
		return fmt.Errorf("a whole number from 1 to %d is wanted, or -1", s.Max)
	case err == nil:
		s.put(v, n)
	}
	return err
}

// isDefault says whether a value means the same as the default.
func (s Setting) isDefault(value string) bool {
	if s.Type == boolean {
		return strings.EqualFold(value, s.Default)
	}
	if is, err := strconv.ParseFloat(s.Default, 64); err == nil {
		x, err := strconv.ParseFloat(value, 64)
		return err == nil && x == is
	}
	return value == s.Default
}

// Help is the table for a help text.
func Help() string {
	var b strings.Builder
	for _, s := range table {
		fmt.Fprintf(&b, "  %s=%s\n      %s\n", s.Name, s.Default, s.Help)
	}
	return b.String()
}
