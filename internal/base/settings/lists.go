package settings

import (
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
)

// List is the value of a list setting: distinct items in the order given, separated by commas.
type List string

// Items returns the items in order.
func (l List) Items() []string {
	if l == "" {
		return nil
	}
	return strings.Split(string(l), ",")
}

// Contains reports whether the list has an item.
func (l List) Contains(item string) bool {
	for other := range strings.SplitSeq(string(l), ",") {
		if other == item {
			return true
		}
	}
	return false
}

// listSetting describes a list setting whose items come from a fixed set.
type listSetting struct {
	items      []string
	mayBeEmpty bool
	field      func(*Values) *List
}

var cleanupPolicyList = listSetting{[]string{PolicyCompact, PolicyDelete}, true, func(v *Values) *List { return &v.CleanupPolicy }}

// lists holds those settings by name.
var lists = map[string]listSetting{
	"cleanup.policy":           cleanupPolicyList,
	"log.cleanup.policy":       cleanupPolicyList,
	"group.consumer.assignors": {[]string{"uniform", "range"}, false, func(v *Values) *List { return &v.ConsumerAssignors }},
	"group.coordinator.rebalance.protocols": {
		[]string{ProtocolClassic, ProtocolConsumer, "share", "streams"}, false, func(v *Values) *List { return &v.RebalanceProtocols },
	},
}

// putList marks a setting in lists as effective. Setting.set stores its value.
func putList(*Values, int64) {}

func (l listSetting) allowed() string {
	if l.mayBeEmpty {
		return "any of " + strings.Join(l.items, ", ")
	}
	return "one or more of " + strings.Join(l.items, ", ")
}

// parse returns the canonical form of a list. As in Kafka, white space and repeated items are
// dropped, and an empty item is an error.
func (l listSetting) parse(value string) (string, error) {
	if value == "" && l.mayBeEmpty {
		return "", nil
	}
	var items []string
	for item := range strings.SplitSeq(value, ",") {
		if item = strings.TrimSpace(item); !slices.Contains(l.items, item) {
			return "", fmt.Errorf("must be a list of %s", l.allowed())
		}
		if !slices.Contains(items, item) {
			items = append(items, item)
		}
	}
	return strings.Join(items, ","), nil
}

const superUsers = "super.users"

// superUsersBytesMax leaves room for some hundred certificate subjects.
const superUsersBytesMax = 16 << 10

// SplitSuperUsers returns the principals in a value of super.users. As in Kafka, semicolons
// separate them, because the subject of a certificate has commas.
func SplitSuperUsers(value string) (principals []string) {
	for p := range strings.SplitSeq(value, ";") {
		if p = strings.TrimSpace(p); p != "" {
			principals = append(principals, p)
		}
	}
	return principals
}

// checkSuperUsers also rejects what Kafka accepts but no client could match, which would show only
// after a lock-out.
func checkSuperUsers(value string) error {
	if len(value) > superUsersBytesMax {
		return fmt.Errorf("must be at most %d bytes long", superUsersBytesMax)
	}
	for _, p := range SplitSuperUsers(value) {
		if name, ok := strings.CutPrefix(p, "User:"); !ok || name == "" || name == "*" || strings.Contains(name, ",User:") {
			return fmt.Errorf("must be principals separated by semicolons, such as User:alice;User:bob, got %.100q", p)
		}
	}
	return nil
}

// The topic settings that select replicas for Kafka's replication throttle. Values does not hold
// them; see Throttles.
const (
	LeaderThrottledReplicas   = "leader.replication.throttled.replicas"
	FollowerThrottledReplicas = "follower.replication.throttled.replicas"
)

// Unthrottled is the default of Values.LeaderThrottledRate and Values.FollowerThrottledRate.
const Unthrottled = math.MaxInt64

const allReplicas = "*"

var throttledReplicaSettings = []Setting{
	{Name: FollowerThrottledReplicas, Type: list, put: func(*Values, int64) {},
		Help: "New replicas to which follower.replication.throttled.rate applies, as PARTITION:NODE, or * for all."},
	{Name: LeaderThrottledReplicas, Type: list, put: func(*Values, int64) {},
		Help: "Leaders to which leader.replication.throttled.rate applies, as PARTITION:NODE, or * for all."},
}

// parseReplicaList returns the canonical form of a list of replicas. A list that is too long for
// the cluster metadata becomes *: only replicas that move are throttled anyway.
func parseReplicaList(value string) (string, error) {
	if value == allReplicas {
		return value, nil
	}
	var items []string
	for item := range strings.SplitSeq(value, ",") {
		if item = strings.TrimSpace(item); item == "" {
			continue
		}
		left, right, _ := strings.Cut(item, ":")
		partition, partitionErr := ParseInt(left, 0, math.MaxInt32)
		node, nodeErr := ParseInt(right, 0, math.MaxInt32)
		if partitionErr != nil || nodeErr != nil {
			return "", errors.New("must be * or a list of PARTITION:NODE, such as 0:1,0:2")
		}
		items = append(items, fmt.Sprintf("%d:%d", partition, node))
	}
	if value = strings.Join(items, ","); len(value) > valueBytesMax {
		return allReplicas, nil
	}
	return value, nil
}

// Throttles reports whether the stored value of LeaderThrottledReplicas or
// FollowerThrottledReplicas includes a partition's replica on a node.
func Throttles(replicas string, partition, node int32) bool {
	return replicas == allReplicas || replicas != "" && strings.Contains(","+replicas+",", fmt.Sprintf(",%d:%d,", partition, node))
}

// Assignments returns settings as NAME=VALUE, sorted by name.
func Assignments(values map[string]string) (assignments []string) {
	for _, name := range slices.Sorted(maps.Keys(values)) {
		assignments = append(assignments, name+"="+values[name])
	}
	return assignments
}
