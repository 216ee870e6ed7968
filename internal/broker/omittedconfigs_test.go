package broker_test

import (
	"errors"
	"strconv"
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// A client that has only AlterConfigs changes the retention of a topic with idempotency keys, and
// of the conflicts. The brokers' defaults would delete every record at once.
func TestAlterConfigsKeepsKeysAndConflicts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, ctx := startConflictCluster(t), t.Context()
		c.create("payments", "topic")
		c.want("set retention.bytes", c.alter("payments", "retention.bytes", "-1"), nil)
		c.want("set retention.ms", c.alter(conflictTopic, "retention.ms", "-1"), nil)
		replace := func(topic, name, value string) {
			r, err := c.Admin.AlterTopicConfigsState(ctx, []kadm.AlterConfig{{Name: name, Value: &value}}, topic)
			c.want("AlterConfigs", err, nil)
			c.want("AlterConfigs of "+topic, errors.Join(r[0].Err, c.brokers[0].Node().Refresh(ctx)), nil)
		}
		const count = 100
		pay := func() {
			var payments []*kgo.Record
			for i := range count {
				payments = append(payments, payment(0, strconv.Itoa(i), "40.00"))
			}
			c.want("produce", c.produce("payments", payments...), nil)
		}

		pay()
		replace("payments", "retention.ms", "-1")
		replace(conflictTopic, "segment.ms", "3600000")
		pay()

		ends, err := c.Admin.ListEndOffsets(ctx, "payments")
		c.want("list offsets", err, nil)
		if end := ends["payments"][0].Offset; end != count {
			t.Errorf("log end offset = %d after %d payments were sent twice, want %[2]d", end, count)
		}
		if got := c.brokers[0].Node().Topics().ConflictsTopic().Settings["retention.ms"]; got != "-1" {
			t.Errorf("retention.ms of the conflicts = %q, want -1", got)
		}
	})
}
