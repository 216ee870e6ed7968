package coordinator

import (
	"testing"
	"testing/synctest"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/consumergroup/sharegroup"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/share"
)

// successorOfT is the ID of the topic that replaces t.
var successorOfT = metadata.ID{7}

// wantStartInSuccessor checks where the group starts in successorOfT if the leader proposes offset 5.
func (n *fakeNode) wantStartInSuccessor(want batch.Offset) {
	n.t.Helper()
	n.shareBeat(sharegroup.JoinEpoch)
	p, err := n.groups.JoinShare(n.t.Context(), share.Join{Group: "s", Topic: successorOfT, Proposed: 5})
	if !p.Exists() || p.Start != want || err != nil {
		n.t.Errorf("join = %+v, %v, want offset %d", p, err, want)
	}
}

// The first sweep of a coordinator comes before any request.
func TestOriginOutlastsTheFirstSweepOfANewCoordinator(t *testing.T) {
	withShareGroups(t, Config{}, func(t *testing.T, c *cluster, a, b *fakeNode) {
		if err := a.alterShare(3); err != nil {
			t.Fatal(err)
		}

		c.change(&metadata.DeleteTopic{Name: "t", ID: topicT})
		c.elect(b, 0)
		a.learn()
		synctest.Wait()

		c.change(&metadata.CreateTopic{Name: "t", ID: successorOfT, Partitions: [][]int32{{1}}})
		b.wantStartInSuccessor(0)
	})
}

func TestWaitingMemberDoesNotGetTheHistoryOfAMirror(t *testing.T) {
	withShareGroups(t, Config{}, func(_ *testing.T, c *cluster, a, _ *fakeNode) {
		c.change(&metadata.DeleteTopic{Name: "t", ID: topicT})
		epoch := a.shareBeat(sharegroup.JoinEpoch).Epoch

		notes := metadata.MirrorNotes(adminapi.NewMirror{}, 1)
		c.change(&metadata.CreateTopic{Name: "t", ID: successorOfT, Partitions: [][]int32{{1}}, Settings: notes})
		a.shareBeat(epoch)

		c.set(func() {
			mirror, _ := c.state.View().ByName("t")
			c.apply(&metadata.AlterTopic{Name: "t", ID: successorOfT, Change: mirror.MirrorChange(adminapi.MirrorPromoted)})
		})
		a.wantStartInSuccessor(5)
	})
}
