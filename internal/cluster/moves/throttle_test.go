package moves

import (
	"fmt"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/leadertable"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/replication/catchup"
	"github.com/oncemq/oncemq/internal/testutil/metatest"
)

func TestLeadersShareTheRateOfAThrottledFollower(t *testing.T) {
	c := metatest.New(t, 3)
	set := func(name, value string) metadata.Change { return metadata.Change{Set: metadata.Settings{name: value}} }
	c.Must(&metadata.AlterNodes{Node: 3, Change: set("follower.replication.throttled.rate", "600")})

	// Node 1 sends two partitions to node 3, and node 2 sends one.
	table := leadertable.New(1)
	var id metadata.PartitionID
	for i, leader := range []int32{2, 1, 1} {
		topic := c.CreateTopic(fmt.Sprint("topic", i), leader)
		id = metadata.PartitionID{Topic: topic.ID}
		throttled := set(settings.FollowerThrottledReplicas, "0:3")
		c.Must(&metadata.AlterTopic{Name: topic.Name, ID: topic.ID, Change: throttled})
		c.Must(&metadata.Reassign{Moves: []metadata.Move{{PartitionID: id, Nodes: []int32{3}}}})

		row := leadertable.Row{Leader: metatest.ReplicaOn(topic, leader), Term: 1, Ready: true}
		table.ApplyLocal(raftid.Group(topic.Partitions[0].Group), row)
	}

	static := settings.Defaults()
	ratesTo := NewThrottle(ThrottleConfig{
		Self: 1, Static: static, View: c.View, Leaders: table, Now: time.Now,
		Effective: func() *settings.Values { return &static },
	}).For(id)

	for node, share := range map[uint32]int64{2: 0, 3: 300} {
		want := catchup.Throttle{Rate: static.CatchUpRate, FollowerRate: share}
		if got := ratesTo(node); got != want {
			t.Errorf("rates to node %d = %+v, want %+v", node, got, want)
		}
	}
}
