package settings

import (
	"strings"
	"testing"
	"time"
)

func TestOffsetResetIsReadAsInJava(t *testing.T) {
	defaults := Defaults()
	for value, want := range map[string]OffsetReset{
		"latest":                           {},
		"earliest":                         {Earliest: true},
		"by_duration:PT0S":                 {ByDuration: true},
		"by_duration:P1DT2H3M4.5S":         {ByDuration: true, Age: 26*time.Hour + 3*time.Minute + 4500*time.Millisecond},
		"by_duration:pt1h-30m":             {ByDuration: true, Age: 30 * time.Minute},
		"by_duration:P999999999999999999D": {ByDuration: true, Age: maxDurationMillis * time.Millisecond},
	} {
		if got := defaults.ForShareGroup(map[string]string{shareResetSetting: value}).Share.Reset; got != want {
			t.Errorf("%s = %+v, want %+v", value, got, want)
		}
	}

	s, _ := Group(shareResetSetting)
	for _, value := range []string{"", "none", "Latest", "PT1H", "by_duration:", "by_duration:P", "by_duration:P1DT", "by_duration:1h", "by_duration:P1W", "by_duration:PT-1S"} {
		if s.Validate(value) == nil {
			t.Errorf("%q is accepted", value)
		}
	}
}

// A group's value is rejected outside the broker's limits, and clamped if those have changed since.
func TestShareGroupsStayWithinTheBrokersLimits(t *testing.T) {
	v := parseFields(t, "group.share.max.delivery.count.limit=20")
	for _, c := range []struct {
		name, value string
		effective   func(Values) int64
		want        int64
		rejected    bool
	}{
		{"share.delivery.count.limit", "20", func(g Values) int64 { return g.ShareDeliveries }, 20, false},
		{"share.delivery.count.limit", "21", func(g Values) int64 { return g.ShareDeliveries }, 20, true},
		{"share.partition.max.record.locks", "4001", func(g Values) int64 { return g.ShareLocks }, 4000, true},
		{"share.record.lock.duration.ms", "1000", func(g Values) int64 { return g.ShareLockDuration.Milliseconds() }, 15_000, true},
		{"share.session.timeout.ms", "60001", func(g Values) int64 { return g.ShareSession.Milliseconds() }, 60_000, true},
		{"share.heartbeat.interval.ms", "15000", func(g Values) int64 { return g.ShareHeartbeat.Milliseconds() }, 15_000, false},
	} {
		own := map[string]string{c.name: c.value}
		got, err := c.effective(v.ForShareGroup(own)), v.CheckGroup(own)
		if got != c.want || (err != nil) != c.rejected || err != nil && !strings.HasPrefix(err.Error(), c.name) {
			t.Errorf("%v: effective value %d, error %v; want %d", own, got, err, c.want)
		}
	}

	if err := parseFields(t, "group.share.record.lock.duration.ms=1s").Check(); err == nil {
		t.Error("a lock duration below the broker's own minimum is accepted")
	}
}

func TestDeadLetterQueueNeedsPrefixAndConsent(t *testing.T) {
	enabled := map[string]string{DeadLetterQueueSetting: "true"}
	v, anyName := Defaults(), parseFields(t, deadLetterPrefixSetting+"=")
	if err := v.CheckDeadLetterQueue("dlq.orders", enabled); err != nil || anyName.CheckDeadLetterQueue("orders", enabled) != nil {
		t.Errorf("a valid topic is rejected: %v", err)
	}
	if v.CheckDeadLetterQueue("orders", enabled) == nil || v.CheckDeadLetterQueue("dlq.orders", nil) == nil {
		t.Error("a topic without the prefix or the config is accepted")
	}
}
