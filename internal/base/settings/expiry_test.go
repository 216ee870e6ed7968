package settings

import (
	"maps"
	"testing"
)

// Of the nodes that leave, in any order, the value that keeps data longest is inherited. It replaces
// a default, but no other value.
func TestLongestValueIsInheritedAndReplacesOnlyTheDefault(t *testing.T) {
	inherit := func(inherited, stored map[string]string) map[string]string {
		return Inherit(EarlierBrokerDefaults(), inherited, stored)
	}
	for name, test := range map[string]struct{ short, long, longest string }{
		"log.retention.ms":                  {"1", "704800000", "-1"},
		"log.cleanup.policy":                {"compact,delete", "", ""},
		"log.cleaner.delete.retention.ms":   {"1", "90000000", "100000000"},
		"log.cleaner.min.compaction.lag.ms": {"0", "9", "10"},
		"offsets.retention.minutes":         {"1", "20000", "100000"},
		"producer.id.expiration.ms":         {"1", "90000000", "100000000"},
	} {
		node := func(value string) map[string]string {
			return map[string]string{ExpiryNote: FormatExpiry(Defaults().With(EarlierBrokerDefaults()).With(map[string]string{name: value}).Expiry())}
		}
		if got := inherit(nil, node(test.short)); len(got) > 0 {
			t.Errorf("%s=%s: inherited %v, want nothing", name, test.short, got)
		}
		want := map[string]string{name: test.longest}
		for _, got := range []map[string]string{
			inherit(inherit(nil, node(test.long)), node(test.longest)),
			inherit(inherit(nil, node(test.longest)), node(test.long)),
			inherit(nil, want), // a dynamic config of the node
		} {
			if !maps.Equal(got, want) {
				t.Errorf("inherited %v, want %v", got, want)
			}
		}
		set := Defaults().With(map[string]string{name: test.long})
		notes := EarlierBrokerDefaults()
		if Defaults().Inheriting(notes, want) != Defaults().With(want) || set.Inheriting(notes, want) != set {
			t.Errorf("%v must replace the default and only that", want)
		}

		// A peer reports all of its values, also those that are defaults.
		peer := Defaults().With(Defaults().With(notes).Expiry())
		if got := peer.Inheriting(notes, want).Expiry()[name]; got != test.longest {
			t.Errorf("%s of a peer with the defaults = %q, want %q", name, got, test.longest)
		}
	}
}
