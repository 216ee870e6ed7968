package settings

import "math"

// harmlessGroup is a set of settings whose values make no difference in OnceMQ for the same reason.
type harmlessGroup struct {
	reason   string
	settings []harmlessSetting
}

// harmlessSetting is a setting with Kafka's default and range. A boolean has the range 0 to 1.
type harmlessSetting struct {
	name     string
	kind     Type
	value    string
	min, max int64
	dynamic  bool
}

// harmlessTopicSettings are the harmless topic settings that have no broker equivalent.
var harmlessTopicSettings = []harmlessGroup{
	{"applies only with remote storage, which is not supported", []harmlessSetting{
		{"remote.log.copy.disable", boolean, "false", 0, 1, dynamic},
		{"remote.log.delete.on.disable", boolean, "false", 0, 1, dynamic},
	}},
}

// harmlessBrokerSettings are the harmless broker settings.
var harmlessBrokerSettings = []harmlessGroup{
	{"every batch is fsynced before it is acknowledged", []harmlessSetting{
		{"log.flush.interval.messages", long, "9223372036854775807", 1, math.MaxInt64, dynamic},
		{"log.flush.interval.ms", long, "9223372036854775807", 0, math.MaxInt64, dynamic},
		{"log.flush.offset.checkpoint.interval.ms", integer, "60000", 0, math.MaxInt32, static},
		{"log.flush.scheduler.interval.ms", long, "9223372036854775807", math.MinInt64, math.MaxInt64, static},
		{"log.flush.start.offset.checkpoint.interval.ms", integer, "60000", 0, math.MaxInt32, static},
	}},
	{"tunes Kafka's log files; OnceMQ has its own", []harmlessSetting{
		{"log.index.interval.bytes", integer, "4096", 0, math.MaxInt32, dynamic},
		{"log.index.size.max.bytes", integer, "10485760", 4, math.MaxInt32, dynamic},
		{"log.preallocate", boolean, "false", 0, 1, dynamic},
		{"log.roll.jitter.hours", integer, "0", 0, math.MaxInt32, static},
		{"log.roll.jitter.ms", long, "0", 0, math.MaxInt64, dynamic},
		{"log.segment.delete.delay.ms", long, "60000", 0, math.MaxInt64, dynamic},
	}},
	{"the log cleaner sizes its own buffers", []harmlessSetting{
		{"log.cleaner.io.buffer.load.factor", double, "0.9", 0, math.MaxInt64, dynamic},
		{"log.cleaner.io.buffer.size", integer, "524288", 0, math.MaxInt32, dynamic},
	}},
	{"applies only with remote storage, which is not supported", []harmlessSetting{
		{"log.local.retention.bytes", long, "-2", -2, math.MaxInt64, dynamic},
		{"log.local.retention.ms", long, "-2", -2, math.MaxInt64, dynamic},
		{"log.remote.copy.lag.bytes", long, "-1", -1, math.MaxInt64, dynamic},
		{"log.remote.copy.lag.ms", long, "0", -1, math.MaxInt64, dynamic},
	}},
	{"applies only to the internal topics of transactions and share groups, which do not exist", []harmlessSetting{
		{"transaction.state.log.load.buffer.size", integer, "5242880", 1, math.MaxInt32, static},
		{"transaction.state.log.min.isr", integer, "2", 1, math.MaxInt32, static},
		{"transaction.state.log.num.partitions", integer, "50", 1, math.MaxInt32, static},
		{"transaction.state.log.replication.factor", short, "3", 1, math.MaxInt16, static},
		{"transaction.state.log.segment.bytes", integer, "104857600", 1, math.MaxInt32, static},
		{"share.coordinator.state.topic.min.isr", short, "2", 1, math.MaxInt16, static},
		{"share.coordinator.state.topic.num.partitions", integer, "50", 1, math.MaxInt32, static},
		{"share.coordinator.state.topic.replication.factor", short, "3", 1, math.MaxInt16, static},
		{"share.coordinator.state.topic.segment.bytes", integer, "104857600", 1, math.MaxInt32, static},
	}},
	{"there are no fixed thread pools", []harmlessSetting{
		{"num.recovery.threads.per.data.dir", integer, "2", 1, math.MaxInt32, dynamic},
		{"num.replica.fetchers", integer, "1", 1, math.MaxInt32, dynamic},
		{"background.threads", integer, "10", 1, math.MaxInt32, dynamic},
		{"delete.records.purgatory.purge.interval.requests", integer, "1", math.MinInt32, math.MaxInt32, static},
		{"fetch.purgatory.purge.interval.requests", integer, "1000", math.MinInt32, math.MaxInt32, static},
		{"num.io.threads", integer, "8", 1, math.MaxInt32, dynamic},
		{"num.network.threads", integer, "3", 1, math.MaxInt32, dynamic},
		{"producer.purgatory.purge.interval.requests", integer, "1000", math.MinInt32, math.MaxInt32, static},
		{"queued.max.requests", integer, "500", 1, math.MaxInt32, static},
	}},
	{"a node has one data directory, so no replica moves between directories", []harmlessSetting{
		{"replica.alter.log.dirs.io.max.bytes.per.second", long, "9223372036854775807", 0, math.MaxInt64, dynamic},
	}},
	{"the operating system sizes the socket buffers", []harmlessSetting{
		{"socket.receive.buffer.bytes", integer, "102400", math.MinInt32, math.MaxInt32, static},
		{"socket.send.buffer.bytes", integer, "102400", math.MinInt32, math.MaxInt32, static},
	}},
}

func flattenHarmless(groups []harmlessGroup) (list []Setting) {
	for _, g := range groups {
		for _, s := range g.settings {
			list = append(list, Setting{
				Name: s.name, Type: s.kind, Default: s.value, Min: s.min, Max: s.max, Dynamic: s.dynamic, Help: g.reason,
			})
		}
	}
	return list
}
