package groups_test

import (
	"math"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
)

// pass advances the bubble's virtual time.
func pass(d time.Duration) { time.Sleep(d) }

// The broker keeps offsets for an hour, and checks once an hour.
func TestOffsetCommitRetention(t *testing.T) {
	const hour, never = 3600_000, math.MaxInt
	servertest.RunWithGroups(t, func(t *testing.T, h *servertest.Harness, _ *kafkatest.Client) {
		pass(30 * time.Minute)
		c := h.Client() // an idle connection is closed
		defer c.Close()
		now := time.Now().UnixMilli()
		groups := map[string]struct {
			version              int16
			retention, timestamp int64
			expiringCheck        int
		}{
			"default":             {version: 2, retention: -1, expiringCheck: 2},
			"longer":              {version: 2, retention: 3 * hour, expiringCheck: 4},
			"longer in v4":        {version: 4, retention: 3 * hour, expiringCheck: 4},
			"shorter":             {version: 3, retention: 60_000, expiringCheck: 1},
			"zero":                {version: 3, retention: 0, expiringCheck: 1},
			"negative":            {version: 3, retention: math.MinInt64, expiringCheck: 1},
			"largest":             {version: 3, retention: math.MaxInt64, expiringCheck: never},
			"v5 has no retention": {version: 5, retention: 3 * hour, expiringCheck: 2},
			"no timestamp":        {version: 1, retention: 0, timestamp: -1, expiringCheck: 2},
			"past timestamp":      {version: 1, retention: 0, timestamp: now - hour, expiringCheck: 1},
			"future timestamp":    {version: 1, retention: 0, timestamp: now + 2*hour, expiringCheck: 4},
			"smallest timestamp":  {version: 1, retention: 0, timestamp: math.MinInt64, expiringCheck: 1},
			"largest timestamp":   {version: 1, retention: 0, timestamp: math.MaxInt64, expiringCheck: never},
		}
		for name, g := range groups {
			kafkatest.Ask[*kmsg.OffsetCommitResponse](c, &kmsg.OffsetCommitRequest{
				Version: g.version, Group: name, Generation: -1, RetentionTimeMillis: g.retention,
				Topics: []kmsg.OffsetCommitRequestTopic{{Topic: "t", Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Offset: 7, Timestamp: g.timestamp}}}},
			})
		}
		for check := range 5 {
			c := h.Client()
			for name, g := range groups {
				resp := kafkatest.Ask[*kmsg.OffsetFetchResponse](c, &kmsg.OffsetFetchRequest{Version: 2, Group: name})
				if kept, want := len(resp.Topics) == 1, check < g.expiringCheck; kept != want || resp.ErrorCode != 0 {
					t.Errorf("%s after check %d: kept = %v with code %d, want %v", name, check, kept, resp.ErrorCode, want)
				}
			}
			c.Close()
			pass(time.Hour)
		}
	})
}
