package configs

import (
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/base/settings"
)

// kafka2 has the topic defaults of Kafka 2.8.
const kafka2 = `cleanup.policy=delete compression.type=producer delete.retention.ms=86400000 file.delete.delay.ms=60000
	flush.messages=9223372036854775807 flush.ms=9223372036854775807 follower.replication.throttled.replicas=
	index.interval.bytes=4096 leader.replication.throttled.replicas= max.compaction.lag.ms=9223372036854775807
	max.message.bytes=1048588 message.downconversion.enable=true message.format.version=2.8-IV1
	message.timestamp.difference.max.ms=9223372036854775807 message.timestamp.type=CreateTime min.cleanable.dirty.ratio=0.5
	min.compaction.lag.ms=0 min.insync.replicas=1 preallocate=false retention.bytes=-1 retention.ms=604800000
	segment.bytes=1073741824 segment.index.bytes=10485760 segment.jitter.ms=0 segment.ms=604800000
	unclean.leader.election.enable=false `

// kafka3 has the topic defaults of Kafka 3.9.
const kafka3 = kafka2 + `compression.gzip.level=-1 compression.lz4.level=9 compression.zstd.level=3 local.retention.bytes=-2
	local.retention.ms=-2 message.format.version=3.0-IV1 message.timestamp.after.max.ms=9223372036854775807
	message.timestamp.before.max.ms=9223372036854775807 remote.log.copy.disable=false remote.log.delete.on.disable=false
	remote.storage.enable=false `

// parse reads settings that are written as NAME=VALUE, with white space between them.
func parse(text string) map[string]string {
	values := make(map[string]string)
	for assignment := range strings.FieldsSeq(text) {
		name, value, _ := strings.Cut(assignment, "=")
		values[name] = value
	}
	return values
}

// describe returns what DescribeConfigs reports for an OnceMQ topic with the overrides own.
func describe(broker, own map[string]string) map[string]string {
	values := make(map[string]string)
	for _, s := range settings.Topics() {
		values[s.Name] = settings.Layers{settings.FromStatic: broker}.ResolveTopic(s, own)[0].TextFor(s)
	}
	return values
}

// describeMirror returns the argument for Plan.Changes.
func describeMirror(broker, own map[string]string) map[string]string {
	values := describe(broker, own)
	if own[MinInSync] == "" {
		delete(values, MinInSync)
	}
	return values
}

// follow applies the changes for a source to the overrides of a mirror, as a broker would.
func follow(t *testing.T, p Plan, broker, own map[string]string) {
	t.Helper()
	if err := p.Err(); err != nil {
		t.Fatal(err)
	}
	for name, value := range p.Changes(describeMirror(broker, own)) {
		if delete(own, name); value != nil {
			own[name] = *value
		}
	}

	if err := settings.Defaults().CheckKeys(own); err != nil {
		t.Fatalf("a broker would reject the changes: %v", err)
	}
	if again := p.Changes(describeMirror(broker, own)); len(again) > 0 {
		t.Fatalf("changes after the changes = %v, want none", again)
	}
}

// One mirror follows a series of sources, on a cluster with other defaults than theirs.
func TestMirrorSettlesOnEffectiveValuesOfSource(t *testing.T) {
	broker := parse("log.retention.hours=1 log.cleanup.policy=compact log.flush.interval.ms=5")
	sources := []map[string]string{
		parse(kafka2),
		parse(kafka3 + "cleanup.policy=delete,compact min.cleanable.dirty.ratio=0.00010 retention.ms=9223372036854775807 flush.ms=1"),
		describe(nil, nil),
		describe(nil, settings.RecommendedKeys()),
		describe(nil, parse("dedup.by=key dedup.window.ms=120000 dedup.window.min.ms=1000 dedup.header=Id dedup.placement=spread")),
		describe(nil, parse("dedup.by=key dedup.window.ms=60000")),
	}

	followed := map[string]string{}
	for i, source := range sources {
		p := Translate(source, nil)
		created := p.Initial()
		follow(t, p, broker, created)
		follow(t, p, broker, followed)

		for name, value := range source {
			_, skipped := p.Skipped[name]
			if name == "min.cleanable.dirty.ratio" && i == 1 {
				value = "1.0E-4"
			}
			for _, own := range []map[string]string{created, followed} {
				if got := describe(broker, own)[name]; !skipped && got != value {
					t.Errorf("source %d: %s = %q on the mirror, want %q", i, name, got, value)
				}
			}
			if skipped && strings.HasPrefix(name, settings.KeyPrefix) {
				t.Errorf("source %d: %s is skipped", i, name)
			}
		}
	}
}

func TestSettingsOfSourceClusterAreSkipped(t *testing.T) {
	const local = "min.insync.replicas=1 unclean.leader.election.enable=true remote.storage.enable=true local.retention.ms=5 " +
		"leader.replication.throttled.replicas=0:7 confluent.value.schema.validation=true"
	p := Translate(parse(kafka3+local), nil)
	if err := p.Err(); err != nil {
		t.Fatal(err)
	}
	for name := range parse(local) {
		if _, copied := p.Copied[name]; copied || p.Skipped[name] == "" {
			t.Errorf("%s is not skipped with a reason", name)
		}
	}
}

func TestMinInSyncFollowsSourceButNotToOne(t *testing.T) {
	broker := parse("min.insync.replicas=2")
	own := map[string]string{}
	for _, c := range []struct{ source, overrides, want string }{
		{"1", "", "2"},
		{"3", "", "3"},
		{"1", "", "2"},
		{"3", "min.insync.replicas=1", "1"},
	} {
		p := Translate(parse(kafka3+MinInSync+"="+c.source), parse(c.overrides))
		follow(t, p, broker, own)
		for _, mirror := range []map[string]string{own, p.Initial()} {
			if got := describe(broker, mirror)[MinInSync]; got != c.want {
				t.Errorf("source %s with %q: %s = %s on the mirror, want %s", c.source, c.overrides, MinInSync, got, c.want)
			}
		}
	}
}

func TestRedpandasTombstonesNeverExpire(t *testing.T) {
	own := map[string]string{}
	follow(t, Translate(parse("cleanup.policy=compact delete.retention.ms=-1 redpanda.remote.read=false"), nil), nil, own)

	const century = 100 * 365 * 24 * time.Hour
	if got := settings.Defaults().ForTopic(own).DeleteRetention; got < century {
		t.Errorf("the mirror keeps tombstones for %v, want for ever", got)
	}
}

func TestOldTimestampLimitBecomesBothNewOnes(t *testing.T) {
	for source, want := range map[string][2]string{
		kafka2:                              {"9223372036854775807", "9223372036854775807"},
		kafka2 + timestampDifference + "=5": {"5", "5"},
		kafka3 + timestampDifference + "=5 " + timestampAfter + "=7": {"5", "7"},
	} {
		p := Translate(parse(source), nil)
		if got := [2]string{p.Copied[timestampBefore], p.Copied[timestampAfter]}; got != want {
			t.Errorf("limits before and after = %v, want %v", got, want)
		}
	}
}

func TestRejectedSettingsAndOverrides(t *testing.T) {
	for _, c := range []struct{ source, overrides, want string }{
		{"segment.bytes=100", "", "segment.bytes=100: must be an integer from 65536"},
		{"segment.bytes=100", "segment.bytes=65536 min.insync.replicas=2", ""},
		{"max.decompressed.message.bytes=5", "", "max.decompressed.message.bytes=5: must be"},
		{"cleanup.policy=compact", "dedup.by=key", "would drop updates"},
		{"min.compaction.lag.ms=9 max.compaction.lag.ms=5", "", "must be at least min.compaction.lag.ms"},
		{"", "retention.mss=1", "did you mean retention.ms?"},
	} {
		source, overrides := parse(kafka3+c.source), parse(c.overrides)
		p := Translate(source, overrides)
		if err := p.Err(); (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s with %q: error = %v, want %q", c.source, c.overrides, err, c.want)
		}
		for name, value := range overrides {
			if c.want == "" && p.Initial()[name] != value {
				t.Errorf("%s = %q, want the override %q", name, p.Initial()[name], value)
			}
		}
		if !maps.Equal(source, parse(kafka3+c.source)) {
			t.Error("Translate has changed its argument")
		}
	}
}
