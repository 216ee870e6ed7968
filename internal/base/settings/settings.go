// Package settings is the table of the settings of brokers and topics: their names, types, defaults, bounds and meaning, and
// how values are read and give way to each other. The names and defaults are Kafka's where Kafka has the setting. Every setting
// of Kafka 4.4 is there; of those that have no effect here only the default is possible.
//
// Invariants:
//
//  1. There is one table. What is parsed, what clients are told, the help text and the documentation come from it, or are held
//     against it.
//  2. A name that is not in the table, a name that is given twice and a value out of its bounds are errors; nothing is
//     ignored and nothing is corrected.
//  3. No duration is longer than 100 years, so that one can be added to a time in any unit without overflow.
//
// The path of a setting: an operator's NAME=VALUE -> Parse -> a field of Values. What is changed later stands in the cluster's
// metadata, and each node lays it over: With, and OfTopic for each topic.
package settings

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Values are the settings of a broker, all within their bounds.
type Values struct {
	AutoCreateTopics       bool          // auto.create.topics.enable
	ConnectionIdleMax      time.Duration // connections.max.idle.ms; negative: for ever
	CompressedCheck        bool          // log.message.compressed.check.enable
	Connections            int           // max.connections
	DiskLowWaterBytes      int64         // disk.low.water.bytes; 0: chosen by the size of the disk
	DiskReserveBytes       int64         // disk.reserve.bytes; 0: chosen by the size of the disk
	FetchBytes             int           // fetch.max.bytes
	FetchSessions          int           // max.incremental.fetch.session.cache.slots; negative: none
	GroupInitialDelay      time.Duration // group.initial.rebalance.delay.ms
	GroupSessionMax        time.Duration // group.max.session.timeout.ms
	GroupSessionMin        time.Duration // group.min.session.timeout.ms
	GroupSize              int           // group.max.size
	LeaderBalance          bool          // auto.leader.rebalance.enable
	LeaderBalanceInterval  time.Duration // leader.imbalance.check.interval.seconds
	MessageBytes           int           // message.max.bytes
	MinInSync              int           // min.insync.replicas
	NumPartitions          int32         // num.partitions
	OffsetMetadataBytes    int           // offset.metadata.max.bytes
	OffsetsInterval        time.Duration // offsets.retention.check.interval.ms
	OffsetsPartitions      int32         // offsets.topic.num.partitions
	OffsetsReplication     int16         // offsets.topic.replication.factor; negative: min(3, nodes)
	OffsetsRetention       time.Duration // offsets.retention.minutes
	OffsetsSegmentBytes    int64         // offsets.topic.segment.bytes
	ProducerEvictionMinAge time.Duration // producer.id.eviction.min.age.ms
	ProducerExpiration     time.Duration // producer.id.expiration.ms
	ProducerExpiryInterval time.Duration // producer.id.expiration.check.interval.ms
	ProducersPerNode       int           // producer.id.max.per.node
	ProducersPerPartition  int           // producer.id.max.per.partition
	QueuedRequestBytes     int64         // queued.max.request.bytes; negative: no bound
	ReplicaLagMax          time.Duration // replica.lag.time.max.ms
	Replication            int16         // default.replication.factor; negative: min(3, nodes)
	RequestBytes           int           // socket.request.max.bytes
	Retention              time.Duration // log.retention.ms, .minutes or .hours; negative: for ever
	RetentionBytes         int64         // log.retention.bytes; negative: no bound
	RetentionInterval      time.Duration // log.retention.check.interval.ms
	SegmentAge             time.Duration // log.roll.ms or log.roll.hours
	SegmentBytes           int64         // log.segment.bytes
	SegmentEntries         int           // log.segment.entries
	TimestampAfterMax      int64         // log.message.timestamp.after.max.ms, in milliseconds
	TimestampBeforeMax     int64         // log.message.timestamp.before.max.ms, in milliseconds
}

// Defaults are the values of a broker that is told nothing.
func Defaults() Values {
	var v Values
	for _, s := range table {
		if s.Default != "" {
			mustSet(s, &v)
		}
	}
	return v
}

func mustSet(s Setting, v *Values) {
	if err := s.set(v, s.Default); err != nil {
		panic(fmt.Sprintf("setting: default of %s: %v", s.Name, err)) // the table itself is wrong
	}
}

// Parse reads assignments of the form NAME=VALUE; what none of them names has its default. An error is a mistake in
// asking, and says what would be right.
func Parse(assignments []string) (Values, error) {
	given, err := ParseMap(assignments)
	return Defaults().With(given), err
}

// Read is Parse for who wants the texts, by name.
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
			return nil, fmt.Errorf("%s is set twice", name)
		}
		if err := s.Validate(value); err != nil {
			return nil, fmt.Errorf("%s=%s: %w", name, value, err)
		}
		given[name] = value
	}
	return given, nil
}

// With returns the values of a broker for which something else is set, by the names of its settings. What is not known, or
// not within its bounds, as what a newer version has set, changes nothing.
func (v Values) With(set map[string]string) Values { return v.with(table, set) }

// OfTopic returns the values that a topic has which has settings of its own.
func (v Values) ForTopic(set map[string]string) Values {
	if len(set) == 0 {
		return v
	}
	return v.with(topics, set)
}

// with goes in the order of the table: of log.retention.hours, .minutes and .ms the one with the finest unit comes last, and
// counts.
func (v Values) with(table []Setting, set map[string]string) Values {
	for _, s := range table {
		if value, ok := set[s.Name]; ok {
			_ = s.set(&v, value) // an error changes nothing
		}
	}
	return v
}

// Cut divides NAME=VALUE; blanks around the two are dropped.
func Cut(assignment string) (name, value string, err error) {
	name, value, ok := strings.Cut(assignment, "=")
	if !ok {
		return "", "", fmt.Errorf("%q is not NAME=VALUE", assignment)
	}
	return strings.TrimSpace(name), strings.TrimSpace(value), nil
}

// Integer reads a whole number from low to high. The error says that this is wanted.
func ParseInt(value string, low, high int64) (int64, error) {
	n, err := strconv.ParseInt(value, 10, 64)
	if err != nil || n < low || n > high {
		return 0, fmt.Errorf("a whole number from %d to %d is wanted", low, high)
	}
	return n, nil
}

// Boolean reads true or false, in letters of any case.
func ParseBool(value string) (bool, error) {
	switch {
	case strings.EqualFold(value, "true"):
		return true, nil
	case strings.EqualFold(value, "false"):
		return false, nil
	default:
		return false, errors.New("true or false is wanted")
	}
}

// Suggest ends a sentence that says that name is none of names, of which there must be some: with the one that is most like
// it, a name that goes on where it ends before all others, or with nothing when more than half would have to be changed.
func Suggest(name string, names []string) string {
	name = strings.ToLower(name)
	prefixed := slices.DeleteFunc(slices.Clone(names), func(other string) bool { return !strings.HasPrefix(strings.ToLower(other), name) })
	if len(prefixed) > 0 {
		names = prefixed
	}
	changes := func(other string) int { return editDistance(name, strings.ToLower(other)) }
	nearest := slices.MinFunc(names, func(a, b string) int { return cmp.Compare(changes(a), changes(b)) })
	if len(prefixed) == 0 && 2*changes(nearest) > max(len(name), len(nearest)) {
		return ""
	}
	return ": did you mean " + nearest + "?"
}

// distance is the number of letters to insert, remove or replace to make b of a.
func editDistance(a, b string) int {
	row := make([]int, len(b)+1)
	for j := range row {
		row[j] = j
	}
	for i := range len(a) {
		diagonal := row[0]
		row[0] = i + 1
		for j := range len(b) {
			replace := diagonal
			if a[i] != b[j] {
				replace++
			}
			diagonal = row[j+1]
			row[j+1] = min(replace, row[j]+1, diagonal+1)
		}
	}
	return row[len(b)]
}
