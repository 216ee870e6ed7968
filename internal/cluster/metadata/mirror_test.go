package metadata

import (
	"maps"
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

// Commands that were planned for one state of a mirror may be committed in another.
func TestDelayedCommandsForAMirrorAreRejected(t *testing.T) {
	c := newTestCluster(t, 1)
	id := ID{9}
	notes := MirrorNotes(adminapi.NewMirror{Source: adminapi.MirrorSource{Cluster: "old", Topic: [16]byte{1}}}, 1)
	c.ok(&CreateTopic{Name: "m", ID: id, Partitions: [][]int32{{1}}, Settings: notes})
	plan := func(to adminapi.MirrorState) Command {
		topic, _ := c.View().ByID(id)
		return &AlterTopic{Name: "m", ID: id, Change: topic.MirrorChange(to)}
	}
	grow := func(from int) Command {
		return &AddPartitions{Name: "m", ID: id, From: from, Partitions: [][]int32{{1}}, Copier: true}
	}

	c.ok(grow(1))
	seal := plan(adminapi.MirrorSealed)
	c.ok(seal)
	c.rejected(grow(2), ErrMirror, "being promoted")

	// The second seal may not have passed the barrier yet.
	promote := plan(adminapi.MirrorPromoted)
	c.ok(plan(adminapi.MirrorCopying))
	c.ok(plan(adminapi.MirrorSealed))
	c.rejected(promote, ErrInvalidSetting, "changed meanwhile")

	c.ok(plan(adminapi.MirrorPromoted))
	c.rejected(seal, ErrInvalidSetting, "changed meanwhile")
	c.rejected(grow(2), ErrMirror, "not a mirror")
	if topic, _ := c.View().ByID(id); !maps.Equal(topic.Settings, c.View().WithTopicDefaults(nil)) {
		t.Errorf("the promoted topic has the settings %v", topic.Settings)
	}
}
