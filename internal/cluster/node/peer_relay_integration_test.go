//go:build integration

package node_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

// A node that has missed a lot gets large appends, or a snapshot, through the third node in chunks.
func TestLargeMetadataIsRelayed(t *testing.T) {
	t.Parallel()
	for _, segmentEntries := range []int{1 << 20, 4} {
		t.Run(fmt.Sprintf("%d entries a segment", segmentEntries), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := nodetest.StartCluster(t, 3)
				defer c.StopAll()
				c.StopAll()
				c.Configure = func(cfg *node.Config) { cfg.Settings.SegmentEntries = segmentEntries }
				c.StartAll()
				leader, follower, _ := c.Roles()
				c.Stop(follower)
				large := metadata.Settings{}
				for i := range 100 {
					large[fmt.Sprint("setting", i)] = strings.Repeat("x", 1000)
				}
				for i := range 12 {
					c.CreateOn(fmt.Sprint("topic", i), large, leader)
				}
				if segmentEntries == 4 {
					nodetest.Advance(11 * time.Minute) // the leader keeps its log for 10 minutes
				}
				c.CreateOn("last", nil, leader)
				linkFaults["both ways"](c, c.Address(leader), c.Address(follower))
				if err := c.Start(follower); err != nil {
					t.Fatal(err)
				}
				if got := len(c.Node(follower).Topics().All()); got != 13 {
					t.Errorf("%d topics, want 13", got)
				}
				fromSnapshot := len(nodetest.FilesOf(t, c.Disk(follower), datadir.MetadataGroup, ".log")) > 0 &&
					!strings.HasSuffix(nodetest.FilesOf(t, c.Disk(follower), datadir.MetadataGroup, ".log")[0], "00000002.log")
				if want := segmentEntries == 4; fromSnapshot != want {
					t.Errorf("log begins at a snapshot: %t, want %t", fromSnapshot, want)
				}
			})
		})
	}
}
