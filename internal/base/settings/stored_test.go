package settings

import (
	"maps"
	"testing"
	"time"
)

// An exact value counts only while its stand-in is stored.
func TestValuesInTwoPartsAreRead(t *testing.T) {
	const huge = "9223372036854775807"
	for _, c := range []struct{ name, stored, exact, want string }{
		{"retention.ms", "-1", huge, huge},
		{"log.retention.ms", "1", "0", "0"},
		{"retention.bytes", "-1", "-5", "-5"},
		{"log.retention.bytes", "1", "0", "0"},
		{"segment.ms", "3153600000000", huge, huge},
		{"log.roll.ms", "3153600000000", huge, huge},
		{"max.message.bytes", "1024", "0", "0"},
		{"message.max.bytes", "67108864", "2147483647", "2147483647"},
		{"min.insync.replicas", "32767", "40000", "40000"},
		{"retention.ms", "5", huge, "5"},
	} {
		stored := map[string]string{c.name: c.stored, "exact:" + c.name: c.exact}
		if got := Load(stored); !maps.Equal(got, map[string]string{c.name: c.want}) {
			t.Errorf("%v is loaded as %v, want %s", stored, got, c.want)
		}
		if got, want := Defaults().ForTopic(stored), Defaults().ForTopic(map[string]string{c.name: c.want}); got != want {
			t.Errorf("%v has the effect %+v, want %+v", stored, got, want)
		}

		delete(stored, c.name)
		if got := Load(stored); len(got) != 0 || Defaults().ForTopic(stored) != Defaults() {
			t.Errorf("%v is loaded as %v, want nothing", stored, got)
		}
	}
}

func TestExtremeValuesHaveTheirEffect(t *testing.T) {
	const century = maxDurationMillis * time.Millisecond
	for given, want := range map[string]func(*Values){
		"log.retention.ms=9223372036854775807":         func(v *Values) { v.Retention = -1 },
		"log.retention.ms=3153600000000":               func(v *Values) { v.Retention = century },
		"log.retention.ms=-9223372036854775808":        func(v *Values) { v.Retention = -1 },
		"log.retention.hours=2147483647":               func(v *Values) { v.Retention = -1 },
		"log.retention.hours=-2147483648":              func(v *Values) { v.Retention = -1 },
		"log.retention.minutes=2147483647":             func(v *Values) { v.Retention = -1 },
		"log.retention.bytes=0":                        func(v *Values) { v.RetentionBytes = 0 },
		"log.roll.ms=9223372036854775807":              func(v *Values) { v.SegmentAge = century },
		"log.roll.hours=2147483647":                    func(v *Values) { v.SegmentAge = century },
		"offsets.retention.minutes=2147483647":         func(v *Values) { v.OffsetsRetention = century },
		"connections.max.idle.ms=9223372036854775807":  func(v *Values) { v.ConnectionIdleMax = century },
		"connections.max.idle.ms=-9223372036854775808": func(v *Values) { v.ConnectionIdleMax = -1 },
		"message.max.bytes=0":                          func(v *Values) { v.MessageBytes = 0 },
		"message.max.bytes=2147483647":                 func(v *Values) { v.MessageBytes = 64 << 20 },
		"queued.max.request.bytes=0":                   func(v *Values) { v.QueuedRequestBytes = -1 },
		"group.initial.rebalance.delay.ms=-5":          func(v *Values) { v.GroupInitialDelay = 0 },
		"log.flush.interval.messages=1":                func(*Values) {},
	} {
		expected := Defaults()
		want(&expected)
		if got, err := parseValues([]string{given}); err != nil || effect(got) != expected {
			t.Errorf("%s: parseValues() = %+v, %v,\nwant %+v", given, got, err, expected)
		}
	}
}

func TestUnlimitedBrokerRetentionIsDescribedAsMinusOne(t *testing.T) {
	s, _ := Topic("retention.ms")
	for _, name := range []string{"log.retention.hours", "log.retention.ms"} {
		if got := (Layers{FromStatic: {name: "-5"}}).ResolveTopic(s, nil)[0].TextFor(s); got != "-1" {
			t.Errorf("%s=-5: retention.ms = %s, want -1", name, got)
		}
	}
}
