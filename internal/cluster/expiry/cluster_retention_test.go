package expiry_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

const day = 24 * time.Hour

func logStartOn(c *nodetest.Cluster, topic *metadata.Topic) batch.Offset {
	c.T.Helper()
	p, _ := c.Node(c.Leader(topic, 0)).Partition(topic.ID, 0)
	return p.Status().LogStart
}

// Records are deleted only by the settings of all three nodes, and by the clocks of two.
func TestRetentionNeedsAllSettingsAndAMajorityOfClocks(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		change func(*settings.Values)
		topic  map[string]string
		ahead  time.Duration
		needed int
	}{
		"time":  {change: func(v *settings.Values) { v.Retention = time.Second }, needed: 3},
		"size":  {change: func(v *settings.Values) { v.RetentionBytes = 0 }, needed: 3},
		"clock": {change: func(*settings.Values) {}, topic: map[string]string{"retention.ms": "604800000"}, ahead: 8 * day, needed: 2},
	} {
		for odd, want := range map[int]batch.Offset{test.needed - 1: 0, test.needed: 1} {
			t.Run(fmt.Sprintf("%s on %d of the nodes", name, odd), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					c := nodetest.StartCluster(t, 3)
					defer c.StopAll()
					c.RestartWith(odd, test.change)
					topics := []*metadata.Topic{c.CreateOn("replicated", test.topic, 1, 2, 3), c.CreateOn("single", test.topic, 1)}
					for _, topic := range topics {
						if a := nodetest.ProduceAt(t, c.Node(1), topic, 0, nodetest.ProducerID(t, c.Node(1)), 0); a.Err != nil {
							t.Fatal(a.Err)
						}
					}
					for _, id := range nodetest.IDs(1, odd) {
						c.Clock(id).Ahead.Store(int64(test.ahead))
					}
					nodetest.Advance(10 * time.Second)
					c.Kill(3) // its objection stands
					nodetest.Advance(10 * time.Second)
					for _, topic := range topics {
						if got := logStartOn(c, topic); got != want {
							t.Errorf("%s: log start = %d, want %d", topic.Name, got, want)
						}
					}
				})
			})
		}
	}
}
