package expiry_test

import (
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

func TestDefaultRetentionEndsWithVersion6(t *testing.T) {
	const day = 24 * time.Hour
	nodetest.InBubble(t, func(t *testing.T) {
		c := nodetest.StartClusterWith(t, 1, func(cfg *node.Config) {
			nodetest.AtOldestVersion(cfg)
			cfg.Settings.RetentionInterval = time.Second
		})
		defer c.StopAll()
		s := standby{c, c.CreateOn("t", nil, 1)}
		skip := func(d time.Duration) {
			nodetest.Advance(2 * time.Second)
			c.Clock(1).Ahead.Add(int64(d))
		}

		s.put(0, []byte("unread"))
		skip(7*day - time.Minute)
		s.wantAfter(2*time.Second, 0)
		skip(time.Minute)
		s.wantAfter(2 * time.Second)

		s.put(1, []byte("unread"))
		nodetest.MustSucceed(t, c.Node(1).FinalizeTo(t.Context(), metadata.Version6, nil))
		skip(3650 * day)
		s.wantAfter(10*time.Second, 1)

		// The age was kept meanwhile, so a limit applies at once.
		nodetest.AlterTopic(t, c.Node(1), s.topic, "retention.ms=604800000")
		s.wantAfter(2 * time.Second)
	})
}
