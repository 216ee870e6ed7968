package coordinator

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

func TestOffsetsOfAMirrorExpireOnlyAfterItsPromotion(t *testing.T) {
	within(t, 2, Config{}, func(t *testing.T, c *cluster) {
		a, b := c.nodes[0], c.nodes[1]
		c.change(&metadata.DeleteTopic{Name: "t", ID: topicT})
		notes := metadata.MirrorNotes(adminapi.NewMirror{}, 1)
		c.change(&metadata.CreateTopic{Name: "t", ID: successorOfT, Partitions: [][]int32{{1}}, Settings: notes})
		c.elect(a, 0)
		synctest.Wait()
		if err := a.commitToTopic("g", successorOfT, 7); err != nil {
			t.Fatal(err)
		}

		pass(3 * retention)
		wantOffset(t, a, 7)

		c.set(func() {
			mirror, _ := c.state.View().ByName("t")
			promotion := adminapi.Promotion{Time: time.Now().UnixMilli()}
			c.apply(&metadata.AlterTopic{Name: "t", ID: successorOfT, Change: mirror.PromotionChange(promotion)})
		})
		c.elect(b, 0)
		pass(retention - time.Minute)
		wantOffset(t, b, 7)

		pass(12 * time.Minute)
		wantOffset(t, b, -1)
	})
}
