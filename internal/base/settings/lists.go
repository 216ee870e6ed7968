package settings

import (
	"fmt"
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
