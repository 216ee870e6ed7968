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
			"default":             {2, -1, 0, 2},
			"longer":              {2, 3 * hour, 0, 4},
			"longer in v4":        {4, 3 * hour, 0, 4},
			"shorter":             {3, 60_000, 0, 1},
			"zero":                {3, 0, 0, 1},
			"negative":            {3, math.MinInt64, 0, 1},
			"largest":             {3, math.MaxInt64, 0, never},
			"v5 has no retention": {5, 3 * hour, 0, 2},
			"no timestamp":        {1, 0, -1, 2},
			"past timestamp":      {1, 0, now - hour, 1},
			"future timestamp":    {1, 0, now + 2*hour, 4},
			"smallest timestamp":  {1, 0, math.MinInt64, 1},
			"largest timestamp":   {1, 0, math.MaxInt64, never},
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
