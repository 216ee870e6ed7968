package settings

import (
	"cmp"
	"fmt"
	"math"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"
)

// effect returns v without the record of which settings were set.
func effect(v Values) Values {
	v.configured = 0
	return v
}

func TestDefaults(t *testing.T) {
	want := Values{
		AutoCreateTopics: true, CompressedCheck: true, ConnectionIdleMax: 10 * time.Minute, ConnectionsPerIP: math.MaxInt32, Connections: 10_000, FetchBytes: 55 << 20, FetchSessions: 1000,
		FollowerFetching: true, PartitionsPerNode: 200_000, ScrubInterval: 7 * 24 * time.Hour, ScrubRate: 8 << 20, EraseInterval: 30 * time.Minute,
		GzipLevel: -1, LZ4Level: 9, ZstdLevel: 3, NodeDead: 30 * time.Minute, ReplicaBalance: BalanceOnJoin,
		LeaderBalance: true, LeaderBalanceInterval: 5 * time.Minute, MessageBytes: 1048588, MinInSync: 1, ReplicaLagMax: 30 * time.Second, Replication: -1,
		NumPartitions: 1, ProducerEvictionMinAge: 15 * time.Minute, ProducerExpiration: 30 * day, ProducerExpiryInterval: 10 * time.Minute,
		ProducersPerNode: 2_000_000, ProducersPerPartition: 100_000, QueuedRequestBytes: 256 << 20, RequestBytes: 100 << 20,
		RejectSequenceReuse: true, Retention: -1, RetentionBytes: -1, RetentionInterval: 5 * time.Minute, SegmentAge: 7 * 24 * time.Hour,
		GroupInitialDelay: 3 * time.Second, GroupSessionMax: 30 * time.Minute, GroupSessionMin: 6 * time.Second, GroupSize: math.MaxInt32,
		OffsetMetadataBytes: 4096, OffsetsInterval: 10 * time.Minute, OffsetsPartitions: 50, OffsetsReplication: -1,
		OffsetsRetention: -1, OffsetsSegmentBytes: 100 << 20,
		CatchUpRate: 100 << 20, FollowerThrottledRate: Unthrottled, LeaderThrottledRate: Unthrottled,
		SegmentBytes: 1 << 30, SegmentEntries: 1 << 18, TimestampAfterMax: 3_600_000, TimestampBeforeMax: math.MaxInt64,
		WALBytes: 256 << 20, KeyMemoryBytes: 512 << 20,
		Keys: Keys{
			Header: "idempotency-key", IgnoreCase: true, TopicScope: true, RejectMissing: true, Conflict: KeyConflictReject,
			Window: 30 * day, WindowMin: 15 * time.Minute, Max: NoKeysMax,
		},
		CleanupPolicy: "delete", CleanerBackoff: 15 * time.Second, CleanerEnabled: true, CleanerMapBytes: 128 << 20, CleanerRate: Unthrottled,
		CleanerThreads: 1, CompactionMaxLag: 100 * 365 * day, DeleteRetention: day, MinDirtyRatio: 0.5,
		AssignmentInterval: time.Second, AssignmentIntervalMax: 15 * time.Second,
		ConsumerAssignors: "uniform,range", ConsumerGroupSize: math.MaxInt32, RebalanceProtocols: "classic,consumer,streams",
		ConsumerHeartbeat: 5 * time.Second, ConsumerHeartbeatMin: 5 * time.Second, ConsumerHeartbeatMax: 15 * time.Second,
		ConsumerSession: 45 * time.Second, ConsumerSessionMin: 45 * time.Second, ConsumerSessionMax: time.Minute,
		TransactionTimeoutMax: time.Hour, TransactionalIDExpiration: 7 * day, TransactionsMinInSync: 2, TransactionsPartitions: 50,
		TransactionsReplication: -1, TransactionsSegmentBytes: 100 << 20,
		ShareDeliveries: -1, ShareDeliveriesMin: 2, ShareDeliveriesMax: 10, ShareLocks: 2000, ShareLocksMin: 100, ShareLocksMax: 4000,
		ShareHeartbeat: 5 * time.Second, ShareHeartbeatMin: 5 * time.Second, ShareHeartbeatMax: 15 * time.Second,
		ShareSession: 45 * time.Second, ShareSessionMin: 45 * time.Second, ShareSessionMax: time.Minute,
		ShareLockDuration: 30 * time.Second, ShareLockDurationMin: 15 * time.Second, ShareLockDurationMax: time.Minute,
		ShareGroupSize: 200, ShareSessions: 2000, DeadLetterPrefix: "dlq.",
	}
	if got, err := parseValues(nil); err != nil || got != want {
		t.Errorf("Parse(nil) = %+v, %v,\nwant %+v", got, err, want)
	}
}

// Each setting changes exactly one field, which it shares only with the same setting in another
// unit.
func TestEachSettingChangesOnlyItsField(t *testing.T) {
	filledBy := make(map[string]string)
	for _, s := range table {
		value := fmt.Sprint(max(s.Min, 1))
		if s.Type == boolean {
			value = "false"
		}
		if s.Name == superUsers {
			value = "User:a"
		} else if s.Name == connectionOverrides {
			value = "10.0.0.1:5"
		} else if s.Name == deadLetterPrefixSetting {
			value = "failed."
		} else if s.Type == list {
			value = lists[s.Name].items[0]
		} else if s.Type == text {
			value = choices[s.Name][len(choices[s.Name])-1]
		}
		got, err := parseValues([]string{s.Name + "=" + value})
		if err != nil {
			t.Fatal(err)
		}
		var changed []string
		is, was := reflect.ValueOf(effect(got)), reflect.ValueOf(Defaults())
		for i := range is.NumField() {
			if !is.Field(i).Equal(was.Field(i)) {
				changed = append(changed, is.Type().Field(i).Name)
			}
		}
		if value == s.Default {
			continue // num.partitions
		}
		if len(changed) != 1 {
			t.Fatalf("%s=%s changes %v, want one field", s.Name, value, changed)
		}
		begin := s.Name[:strings.LastIndexByte(s.Name, '.')]
		if before, ok := filledBy[changed[0]]; ok && before != begin {
			t.Errorf("%s changes %s, which belongs to %s", s.Name, changed[0], before)
		}
		filledBy[changed[0]] = begin
	}
}

func TestTablesAreSortedAndConsistent(t *testing.T) {
	for _, all := range [][]Setting{table, brokers, topics, groups} {
		if !slices.IsSortedFunc(all, func(a, b Setting) int { return cmp.Or(strings.Compare(a.Name, b.Name), 1) }) {
			t.Errorf("names are unsorted or duplicated")
		}
	}
	for _, s := range slices.Concat(brokers, topics, groups) {
		if s.Help == "" || strings.Contains(s.Help, "|") {
			t.Errorf("%s: help text %q is empty or would break a Markdown table", s.Name, s.Help)
		}
		if _, known := find(brokers, s.Fallback); !known && s.Fallback != "" {
			t.Errorf("%s: fallback %s does not exist", s.Name, s.Fallback)
		}
		if s.put == nil && s.Validate(s.Default) != nil {
			t.Errorf("%s: default %q is rejected", s.Name, s.Default)
		}
	}
	for _, s := range table {
		if s.Type != boolean && s.Type != text && s.Type != list && (s.Max <= s.Min || s.Type == integer && s.Max > math.MaxInt32) {
			t.Errorf("%s: invalid limits %d to %d", s.Name, s.Min, s.Max)
		}
		unwrapped := strings.ReplaceAll(Help(), "\n      ", " ")
		if !strings.Contains(unwrapped, "  "+s.Name+"="+s.Default+" "+s.Help+"\n") {
			t.Errorf("%s is missing from the help text", s.Name)
		}
	}
}

func TestFinestTimeUnitWins(t *testing.T) {
	for _, c := range []struct {
		given           string
		retention, roll time.Duration
	}{
		{"log.retention.hours=2", 2 * time.Hour, 168 * time.Hour},
		{"log.retention.minutes=3 log.retention.hours=2", 3 * time.Minute, 168 * time.Hour},
		{"log.retention.ms=4 log.retention.hours=2 log.retention.minutes=3", 4 * time.Millisecond, 168 * time.Hour},
		{"log.retention.hours=2 log.retention.ms=-1", -1, 168 * time.Hour},
		{"log.retention.hours=-1 log.retention.minutes=5", 5 * time.Minute, 168 * time.Hour},
		{"log.retention.hours=-1", -1, 168 * time.Hour},
		{"log.roll.ms=5 log.roll.hours=6", -1, 5 * time.Millisecond},
		{"log.roll.hours=6", -1, 6 * time.Hour},
	} {
		if v, err := parseValues(strings.Fields(c.given)); err != nil || v.Retention != c.retention || v.SegmentAge != c.roll {
			t.Errorf("%s: retention %v, roll %v, %v", c.given, v.Retention, v.SegmentAge, err)
		}
	}
}

func TestParseRejectsInvalidSettings(t *testing.T) {
	for given, want := range map[string]string{
		"num.partitions":                      `"num.partitions" is not NAME=VALUE`,
		"":                                    `"" is not NAME=VALUE`,
		"=1":                                  "did you mean",
		"num.partition=1":                     "unknown setting num.partition: did you mean num.partitions?",
		"retention.ms=1":                      "did you mean log.retention.ms?",
		"num.partitions=0":                    `invalid value "0" for num.partitions: must be an integer from 1 to 10000`,
		"num.partitions=10001":                "must be an integer from 1 to 10000",
		"num.partitions=":                     `invalid value "" for num.partitions: must be an integer`,
		"num.partitions=one":                  `invalid value "one" for num.partitions: must be an integer`,
		"num.partitions=1.0":                  "must be an integer",
		"num.partitions=99999999999999999999": "must be an integer",
		"log.retention.ms=0":                  `invalid value "0" for log.retention.ms: must be an integer from -9223372036854775808 to 9223372036854775807, except 0`,
		"log.retention.hours=2147483648":      "to 2147483647, except 0",
		"compression.gzip.level=0":            "from -1 to 9, except 0",
		"compression.type=bzip":               "must be one of producer, uncompressed, gzip, snappy, lz4, zstd",
		"log.cleaner.min.cleanable.ratio=NaN": "must be a number from 0 to 1",
		"log.cleanup.policy=compact,":         "must be a list of any of compact, delete",
		"auto.create.topics.enable=yes":       `invalid value "yes" for auto.create.topics.enable: must be true or false`,
		"unclean.leader.election.enable=true": `must be "false": A replica that lacks`,
		"unclean.leader.election.enable=x":    `must be "false"`,
		"ssl.protocol=SSLv3":                  `invalid value "SSLv3" for ssl.protocol: must be "TLSv1.3": TLS is configured per listener: use --tls-cert, --tls-key and --tls-client-ca`,
		"num.io.threads=0":                    "must be an integer from 1 to",
		"request.timeout.ms=9":                `must be "30000"`,
		"default.replication.factor=0":        "except 0",
		"default.replication.factor=32768":    "from -1 to 32767, except 0",
		"min.insync.replicas=0":               "must be an integer from 1 to 2147483647",
		"max.connections=1 max.connections=1": "max.connections is set more than once",
	} {
		list := strings.Fields(given)
		if given == "" {
			list = []string{""}
		}
		if v, err := parseValues(list); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("Parse(%q) = %+v, %v, want an error containing %q", given, v, err, want)
		}
	}
	if v, err := parseValues([]string{" num.partitions = 7 ", "auto.create.topics.enable=FALSE", "unclean.leader.election.enable=false"}); err != nil || v.NumPartitions != 7 || v.AutoCreateTopics {
		t.Errorf("with spaces and upper case: parseValues() = %+v, %v", v, err)
	}
}

// Only values within the limits are accepted, and no duration overflows in nanoseconds.
func TestParseEnforcesLimits(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		s := rapid.SampledFrom(table).Draw(t, "setting")
		n := rapid.OneOf(rapid.Int64(), rapid.Int64Range(-3, 3), rapid.Int64Range(s.Max-2, s.Max), rapid.Just(s.Min)).Draw(t, "value")
		v, err := parseValues([]string{fmt.Sprintf("%s=%d", s.Name, n)})
		if s.Name == deadLetterPrefixSetting {
			return // a number is a valid prefix
		}
		within := s.Type != boolean && s.Type != text && s.Type != list && n >= s.Min && n <= s.Max && (n != 0 || !slices.Contains(nonzero, s.Name))
		if (err == nil) != within {
			t.Fatalf("%s=%d, allowed %s: %v", s.Name, n, s.Allowed(), err)
		}
		if err != nil {
			return
		}
		fields := reflect.ValueOf(v)
		for i := range fields.NumField() {
			name, field := fields.Type().Field(i).Name, fields.Field(i)
			if field.Type() != reflect.TypeFor[time.Duration]() {
				continue
			}
			if d := time.Duration(field.Int()); d < -1 || d > maxDurationMillis*time.Millisecond {
				t.Fatalf("%s=%d sets %s to %v, which is out of range", s.Name, n, name, d)
			}
		}
	})
}

func TestEditDistance(t *testing.T) {
	for _, d := range []struct {
		a, b string
		want int
	}{{"", "", 0}, {"abc", "", 3}, {"", "ab", 2}, {"kitten", "sitting", 3}, {"acks", "acks", 0}, {"ab", "ba", 2}} {
		if got := editDistance(d.a, d.b); got != d.want {
			t.Errorf("editDistance(%q, %q) = %d, want %d", d.a, d.b, got, d.want)
		}
	}
}

// The value reported to clients is the one in effect, for any source and unit.
func TestResolvedValueMatchesEffectiveValue(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		layers, own := Layers{}, map[string]string{}
		set := func(from []Setting, into map[string]string, label string) {
			for range rapid.IntRange(0, 4).Draw(t, label) {
				s := rapid.SampledFrom(from).Draw(t, "setting")
				value := s.Default
				if s.put != nil && s.Type != boolean && s.Type != text && s.Type != list {
					value = fmt.Sprint(rapid.Int64Range(max(s.Min, 1), min(s.Max, 1<<20)).Draw(t, "value"))
				}
				into[s.Name] = value
			}
		}
		changeable := slices.DeleteFunc(Supported(), func(s Setting) bool { return !s.Dynamic })
		for source := FromNode; source < FromDefault; source++ {
			layers[source] = map[string]string{}
			if from := table; source == FromStatic {
				set(from, layers[source], "static")
			} else {
				set(changeable, layers[source], "later")
			}
		}
		set(topics, own, "topic")
		if rapid.Bool().Draw(t, "below version 6") {
			layers[FromDefault], own = EarlierBrokerDefaults(), WithEarlierDefaults(own)
		} else if rapid.Bool().Draw(t, "created below version 6") {
			own = WithKeptDefaults(WithEarlierDefaults(own))
		}

		v := Defaults().With(layers[FromStatic]).With(layers[FromDefault]).With(layers[FromCluster]).With(layers[FromNode])
		for _, s := range table {
			if values := layers.Resolve(s); s.put != nil && timeUnit(s.Name) <= time.Millisecond && (len(values) > 0 || s.Type != text) {
				if reported := v.With(map[string]string{s.Name: values[0].TextFor(s)}); effect(reported) != effect(v) {
					t.Fatalf("%s: reported %+v, effective %+v", s.Name, values, v)
				}
			}
		}
		v = v.ForTopic(own)
		for _, s := range topics {
			if reported := v.ForTopic(map[string]string{s.Name: layers.ResolveTopic(s, own)[0].TextFor(s)}); effect(reported) != effect(v) {
				t.Fatalf("topic setting %s: reported %+v, effective %+v", s.Name, layers.ResolveTopic(s, own), v)
			}
		}
	})
}

func TestResolveTopicOrdersByPrecedence(t *testing.T) {
	layers := Layers{
		FromNode: {"log.retention.ms": "7"}, FromCluster: {"log.retention.ms": "8"},
		FromStatic: {"log.retention.hours": "2", "log.retention.minutes": "3"},
	}
	s, err := Topic("retention.ms")
	if err != nil {
		t.Fatal(err)
	}
	var reported []string
	for _, v := range layers.ResolveTopic(s, map[string]string{"retention.ms": "6"}) {
		reported = append(reported, fmt.Sprintf("%d:%s=%s=%s", v.Source, v.Name, v.Text, v.TextFor(s)))
	}
	want := "1:retention.ms=6=6 2:log.retention.ms=7=7 3:log.retention.ms=8=8 " +
		"4:log.retention.minutes=3=180000 4:log.retention.hours=2=7200000 5:log.retention.hours=-1=-1"
	if got := strings.Join(reported, " "); got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
	if _, err := Topic("retention.m"); err == nil || !strings.Contains(err.Error(), "did you mean retention.ms?") {
		t.Error(err)
	}
}

func TestSuggestOffersOnlyCloseNames(t *testing.T) {
	names := []string{"acks", "flush.ms", "linger.ms", "log.retention.ms", "max.in.flight.requests.per.connection", "max.request.size"}
	for name, want := range map[string]string{
		"ack": "acks", "linger": "linger.ms", "LINGER.MS": "linger.ms", "retention.ms": "log.retention.ms",
		"max.in.flight": "max.in.flight.requests.per.connection", "max.request.bytes": "max.request.size",
		"foo": "", "nope": "", "x": "", "ssl.keystore.location": "",
	} {
		if want != "" {
			want = ": did you mean " + want + "?"
		}
		if got := Suggest(name, names); got != want {
			t.Errorf("Suggest(%q) = %q, want %q", name, got, want)
		}
		if got := Suggest(name, nil); got != "" {
			t.Errorf("Suggest(%q) without names = %q", name, got)
		}
	}
}

// parseValues applies assignments to the defaults.
func parseValues(assignments []string) (Values, error) {
	given, err := ParseMap(assignments)
	return Defaults().With(given), err
}
