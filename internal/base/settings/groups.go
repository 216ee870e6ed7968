package settings

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"
)

// The items of Values.RebalanceProtocols that have an effect.
const (
	ProtocolClassic  = "classic"
	ProtocolConsumer = "consumer"
)

// The values of Values.ConsumerMigration: the directions in which a consumer group with members may
// change its protocol.
const (
	MigrateBoth = iota
	MigrateUp   // from classic to consumer
	MigrateDown
	MigrateNever
)

const migrationPolicy = "group.consumer.migration.policy"

// groups holds the settings of a consumer group or share group, sorted by name.
var groups = sortByName(slices.Concat(shareOptionSettings, groupOverrides(
	"consumer.assignment.interval.ms", "consumer.heartbeat.interval.ms", "consumer.session.timeout.ms",
	"share.assignment.interval.ms", "share.delivery.count.limit", "share.heartbeat.interval.ms",
	"share.partition.max.record.locks", "share.record.lock.duration.ms", "share.session.timeout.ms",
)))

// groupOverrides returns the group settings that override the broker settings with the prefix
// "group.". Their upper limits are broker settings too, which CheckGroup applies.
func groupOverrides(names ...string) (list []Setting) {
	for _, name := range names {
		s, _ := find(brokers, "group."+name)
		s.Name, s.Fallback, s.Dynamic, s.Max = name, s.Name, dynamic, math.MaxInt32
		list = append(list, s)
	}
	return list
}

// unsupportedGroupSettings are the prefixes of Kafka's other group settings, with the reasons.
var unsupportedGroupSettings = []struct{ prefix, reason string }{
	{"share.assignor.offload.enable", noShareAssignor},
	{"streams.", "the Kafka Streams group protocol is not supported"},
	{"consumer.assignor.offload.enable", "the group coordinator decides by a group's size where to compute its assignment"},
}

// Groups returns the settings of a consumer group, sorted by name.
func Groups() []Setting { return append([]Setting(nil), groups...) }

// Group looks up a setting of a consumer group. The error is an *UnknownError, or says why a
// setting of Kafka is not supported.
func Group(name string) (Setting, error) {
	for _, u := range unsupportedGroupSettings {
		if strings.HasPrefix(name, u.prefix) {
			return Setting{}, fmt.Errorf("%.100s cannot be set: %s", name, u.reason)
		}
	}
	return lookup(groups, name)
}

// GroupTiming holds the effective settings of one consumer group.
type GroupTiming struct{ SessionTimeout, HeartbeatInterval, AssignmentInterval time.Duration }

// GroupTiming returns the settings of a consumer group with the given overrides, which may be nil.
// The broker's limits may have changed since the overrides were set, so they are clamped. If
// heartbeats would then be too rare for the session, the broker's values apply to both.
func (v *Values) GroupTiming(own map[string]string) GroupTiming {
	t := GroupTiming{v.ConsumerSession, v.ConsumerHeartbeat, v.AssignmentInterval}
	if len(own) == 0 {
		return t
	}
	g := v.apply(groups, own)
	t.AssignmentInterval = min(max(g.AssignmentInterval, v.AssignmentIntervalMin), v.AssignmentIntervalMax)
	session := min(max(g.ConsumerSession, v.ConsumerSessionMin), v.ConsumerSessionMax)
	if heartbeat := min(max(g.ConsumerHeartbeat, v.ConsumerHeartbeatMin), v.ConsumerHeartbeatMax); heartbeat < session {
		t.SessionTimeout, t.HeartbeatInterval = session, heartbeat
	}
	return t
}

// CheckGroup returns an error unless a group's settings are within the broker's limits,
// and its heartbeat interval is below its session timeout.
func (v Values) CheckGroup(own map[string]string) error {
	g := v.apply(groups, own)
	return cmp.Or(g.checkTimeouts(""), g.checkShareLimits(""))
}

// checkTimeouts is CheckGroup for the settings whose names have the given prefix.
func (v Values) checkTimeouts(prefix string) error {
	for _, t := range []struct {
		name             string
		value, low, high time.Duration
	}{
		{"session.timeout.ms", v.ConsumerSession, v.ConsumerSessionMin, v.ConsumerSessionMax},
		{"heartbeat.interval.ms", v.ConsumerHeartbeat, v.ConsumerHeartbeatMin, v.ConsumerHeartbeatMax},
		{"assignment.interval.ms", v.AssignmentInterval, v.AssignmentIntervalMin, v.AssignmentIntervalMax},
	} {
		if t.value < t.low || t.value > t.high {
			return fmt.Errorf("%sconsumer.%s (%d) must be from group.consumer.min.%[2]s (%[4]d) to group.consumer.max.%[2]s (%[5]d)",
				prefix, t.name, t.value.Milliseconds(), t.low.Milliseconds(), t.high.Milliseconds())
		}
	}
	if v.ConsumerHeartbeat >= v.ConsumerSession {
		return fmt.Errorf("%sconsumer.heartbeat.interval.ms (%d) must be less than %[1]sconsumer.session.timeout.ms (%[3]d)",
			prefix, v.ConsumerHeartbeat.Milliseconds(), v.ConsumerSession.Milliseconds())
	}
	return nil
}
