package coordinator

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
)

func TestOffsetsExpireOnlyARetentionAfterTheFirstStartOfARestoredCluster(t *testing.T) {
	within(t, 2, Config{}, func(t *testing.T, c *cluster) {
		a, b := c.nodes[0], c.nodes[1]
		c.elect(a, 0)
		synctest.Wait()
		if err := a.commitToTopic("g", topicT, 7); err != nil {
			t.Fatal(err)
		}

		c.set(func() {
			restored, err := c.state.Restored(metadata.ID{2}, metadata.ID{1}, 1)
			if err != nil {
				t.Fatal(err)
			}
			change := metadata.Change{Set: restored.View().Settings(metadata.AllNodes)}
			c.apply(&metadata.AlterNodes{Node: metadata.AllNodes, Change: change})
		})
		pass(3 * retention)
		wantOffset(t, a, 7)

		c.set(func() {
			started, _ := c.state.View().FirstStartChange(time.Now().UnixMilli())
			c.apply(&metadata.AlterNodes{Node: metadata.AllNodes, Change: started})
		})
		c.elect(b, 0)
		pass(retention - time.Minute)
		wantOffset(t, b, 7)

		pass(12 * time.Minute)
		wantOffset(t, b, -1)
	})
}
