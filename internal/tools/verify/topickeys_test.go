package verify

import (
	"strings"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/testutil/brokershim"
)

// checksWith returns the names of the key checks that have a result.
func checksWith(r *Report, result string) string {
	var names []string
	for _, c := range r.KeyChecks {
		if c.Result == result {
			names = append(names, c.Name)
		}
	}
	return strings.Join(names, " ")
}

// replacing returns a broker that creates topics with another value for a config.
func replacing(name, value string) brokershim.Handler {
	return brokershim.On(func(req *kmsg.CreateTopicsRequest, forward brokershim.Forward) kmsg.Response {
		for i, c := range req.Topics[0].Configs {
			if c.Name == name {
				req.Topics[0].Configs[i].Value = &value
			}
		}
		return forward(req)
	})
}

func TestKeyChecksFindEachMissingFeature(t *testing.T) {
	t.Parallel()
	all := strings.Join(keyCheckNames, " ")
	var stripped atomic.Bool
	for name, test := range map[string]struct {
		broker             brokershim.Handler
		failed, notChecked string
		inconclusive       bool
	}{
		"partition scope":    {broker: replacing("dedup.scope", "partition"), failed: "racing_copies new_partition no_record_key conflict counters"},
		"exact header":       {broker: replacing("dedup.header.match", "exact"), failed: "header_case lookup counters"},
		"dropped conflicts":  {broker: replacing("dedup.conflict", "drop"), failed: "conflict"},
		"rejected conflicts": {broker: replacing("dedup.conflict", "reject"), notChecked: all, inconclusive: true},
		"rejected setting":   {broker: replacing("dedup.scope", "unknown"), notChecked: all},
		"late counters": {broker: brokershim.On(func(req *kmsg.ListOffsetsRequest, forward brokershim.Forward) kmsg.Response {
			if wire.RequestsKeyStats(req) && !stripped.Swap(true) {
				req.UnknownTags = kmsg.Tags{}
			}
			return forward(req)
		})},
		"no right to alter": {broker: brokershim.Answer(func(req *kmsg.CreatePartitionsRequest, resp *kmsg.CreatePartitionsResponse) {
			resp.Topics = []kmsg.CreatePartitionsResponseTopic{{Topic: req.Topics[0].Topic, ErrorCode: kerr.TopicAuthorizationFailed.Code}}
		}), notChecked: "new_partition"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			o := shortRun(t, shimmed(t, test.broker))
			o.Keys = true
			r := mustRun(t, o)
			if checksWith(r, CheckFailed) != test.failed || checksWith(r, NotChecked) != test.notChecked ||
				len(r.Inconclusive) > 0 != test.inconclusive || len(r.Violations) > 0 {
				t.Errorf("report = %+v, want %+v", r, test)
			}
		})
	}
}
