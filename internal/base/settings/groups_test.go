package settings

import (
	"strings"
	"testing"
	"time"
)

func parseFields(t *testing.T, assignments string) Values {
	t.Helper()
	v, err := parseValues(strings.Fields(assignments))
	if err != nil {
		t.Fatal(err)
	}
	return v
}

func TestGroupTiming(t *testing.T) {
	v := parseFields(t, "group.consumer.min.session.timeout.ms=10s group.consumer.min.heartbeat.interval.ms=2s")
	for _, c := range []struct {
		session, heartbeat         string
		wantSession, wantHeartbeat time.Duration
		rejection                  string
	}{
		{"", "", 45, 5, ""},
		{"10000", "", 10, 5, ""},
		{"60000", "15000", 60, 15, ""},
		{"60001", "", 60, 5, "consumer.session.timeout.ms (60001) must be from group.consumer.min.session.timeout.ms (10000) to group.consumer.max.session.timeout.ms (60000)"},
		{"9999", "", 10, 5, "consumer.session.timeout.ms (9999) must be from"},
		{"", "1999", 45, 2, "consumer.heartbeat.interval.ms (1999) must be from"},
		{"", "15001", 45, 15, "consumer.heartbeat.interval.ms (15001) must be from"},
		{"12000", "12000", 45, 5, "consumer.heartbeat.interval.ms (12000) must be less than consumer.session.timeout.ms (12000)"},
	} {
		own := map[string]string{}
		for name, value := range map[string]string{"consumer.session.timeout.ms": c.session, "consumer.heartbeat.interval.ms": c.heartbeat} {
			if value != "" {
				own[name] = value
			}
		}
		if got, want := v.GroupTiming(own), (GroupTiming{c.wantSession * time.Second, c.wantHeartbeat * time.Second, time.Second}); got != want {
			t.Errorf("GroupTiming(%v) = %v, want %v", own, got, want)
		}
		if err := v.CheckGroup(own); (err == nil) != (c.rejection == "") || err != nil && !strings.HasPrefix(err.Error(), c.rejection) {
			t.Errorf("CheckGroup(%v) = %v, want %q", own, err, c.rejection)
		}
	}
	for value, want := range map[string]time.Duration{"0": 0, "15000": 15 * time.Second, "15001": 15 * time.Second} {
		own := map[string]string{"consumer.assignment.interval.ms": value}
		if got, err := v.GroupTiming(own).AssignmentInterval, v.CheckGroup(own); got != want || (err != nil) != (value == "15001") {
			t.Errorf("%v: assignment interval %v, %v; want %v", own, got, err, want)
		}
	}
}

func TestCheckRejectsConflictingSettings(t *testing.T) {
	for given, want := range map[string]string{
		"": "",
		"group.consumer.migration.policy=UPGRADE":                                       "",
		"group.consumer.session.timeout.ms=6s group.consumer.min.session.timeout.ms=6s": "",
		"group.consumer.session.timeout.ms=6s":                                          "group.consumer.session.timeout.ms (6000) must be from",
		"group.consumer.session.timeout.ms=5s group.consumer.min.session.timeout.ms=5s": "must be less than group.consumer.session.timeout.ms",
		"group.share.partition.max.record.locks=5000":                                   "to group.share.max.partition.max.record.locks (4000)",
		"group.share.min.session.timeout.ms=1 group.share.session.timeout.ms=2":         "must be less than",
		"group.coordinator.rebalance.protocols=consumer":                                "must include classic",
		"log.cleaner.min.compaction.lag.ms=2 log.cleaner.max.compaction.lag.ms=2":       "",
		"log.cleaner.min.compaction.lag.ms=2 log.cleaner.max.compaction.lag.ms=1":       "max.compaction.lag.ms (1) must be at least min.compaction.lag.ms (2)",
	} {
		if err := parseFields(t, given).Check(); (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%s: Check() = %v, want %q", given, err, want)
		}
	}
}
