package node

import (
	"testing"
	"testing/synctest"

	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
)

// A node whose reads hang rejects consumers, and its peers send it none until its probation ends.
func TestNodeWithHungReadsDoesNotServeAsFollower(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		defer c.stopAll()
		faults := c.restartWithFaults(1)
		if err := c.start(1); err != nil {
			t.Fatal(err)
		}
		await := func(what string, byItself, byPeer bool) {
			t.Helper()
			eventually(t, what, func() bool {
				return c.nodes[1].ServesAsFollower(2) == byItself && c.nodes[0].ServesAsFollower(2) == byPeer
			})
		}
		await("node 2 serves", true, true)
		faults.Set(errfs.Fault{Kinds: []errfs.Kind{errfs.OpSpace}, Hang: true})
		await("node 2 rejects and is avoided", false, false)
		faults.Set()
		await("node 2 is avoided during its probation", true, false)
		advance(readProbation)
		await("node 2 serves again", true, true)
	})
}
