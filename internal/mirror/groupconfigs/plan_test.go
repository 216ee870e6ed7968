package groupconfigs

import (
	"fmt"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/base/settings"
)

// configsOf returns those of a cluster that has all settings but one, from words such as NAME=VALUE.
func configsOf(own, unknown string) configs {
	c := configs{own: make(map[string]string), known: make(map[string]bool)}
	for _, s := range settings.Groups() {
		c.known[s.Name] = s.Name != unknown
	}
	for word := range strings.FieldsSeq(own) {
		name, value, _ := strings.Cut(word, "=")
		c.own[name] = value
	}
	return c
}

func TestPlan(t *testing.T) {
	const (
		limit   = "share.delivery.count.limit"
		backoff = settings.ShareBackoffSetting
		topic   = settings.DeadLetterTopicSetting
		copies  = settings.DeadLetterCopySetting
	)

	for _, c := range []struct {
		name, source, unknown, destination string
		want                               []change
		invalid                            int
	}{
		{name: "equal in another spelling", source: limit + "=+03 " + copies + "=TRUE", destination: limit + "=3 " + copies + "=true"},
		{name: "set and deleted", source: limit + "=3", destination: backoff + "=9",
			want: []change{{set: map[string]string{limit: "3"}}, {reset: []string{backoff}}}},
		{name: "unknown to the source", unknown: backoff, destination: backoff + "=9"},
		{name: "unknown to OnceMQ", source: "streams.num.standby.replicas=1"},
		{name: "invalid", source: limit + "=many " + backoff + "=9", destination: limit + "=3",
			want: []change{{set: map[string]string{backoff: "9"}}}, invalid: 1},
		{name: "new owner", source: topic + "=dlq.a owner:" + topic + "=new", destination: topic + "=dlq.a owner:" + topic + "=old",
			want: []change{{set: map[string]string{topic: "dlq.a", "owner:" + topic: "new"}, reset: []string{copies, "owner:" + copies}}}},
		{name: "no owner any more", source: topic + "=dlq.a " + copies + "=true", destination: topic + "=dlq.a " + copies + "=true owner:" + copies + "=old",
			want: []change{{set: map[string]string{topic: "dlq.a", copies: "true"}, reset: []string{"owner:" + copies, "owner:" + topic}}}},
	} {
		p := newPlan(configsOf(c.source, c.unknown), configsOf(c.destination, ""))
		if fmt.Sprint(p.changes) != fmt.Sprint(c.want) || len(p.invalid) != c.invalid {
			t.Errorf("%s: changes = %v, invalid = %v; want %v and %d invalid", c.name, p.changes, p.invalid, c.want, c.invalid)
		}
	}
}
