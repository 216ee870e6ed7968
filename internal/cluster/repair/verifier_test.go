package repair

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
)

func TestLogIsVerifiedOnlyByACompleteReadForItsRevision(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeCluster(t)
		n := c.nodes[1]
		v := NewVerifier(n.reader, c.View, func() *settings.Values { return new(settings.Defaults()) })
		moveTo := func(nodes ...int32) (revision uint64) {
			before, _ := c.View().Placement(c.id)
			move := metadata.Move{PartitionID: c.id, Revision: before.Revision, Nodes: nodes}
			c.Must(&metadata.Reassign{Moves: []metadata.Move{move}})

			placement, _ := c.View().Placement(c.id)
			return placement.Revision
		}

		replaced := moveTo(1, 2)
		current := moveTo(1, 3)
		v.Verify(group, replaced)
		runFor(t, time.Second, v.Run)
		if read := n.reader.bytes.Load(); v.Verify(group, replaced) || read != 0 {
			t.Fatalf("the log was verified for a replaced move, with %d bytes read", read)
		}

		v.Verify(group, current)
		runFor(t, time.Second, v.Run)
		if !v.Verify(group, current) {
			t.Fatal("the log is not verified for the current move")
		}
		if v.Verify(group, moveTo(1)) {
			t.Fatal("an earlier read counts for a later move")
		}
	})
}
