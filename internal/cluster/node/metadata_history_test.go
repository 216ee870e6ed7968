package node_test

import (
	"fmt"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/security/quota"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

// A job sets the same quotas again and again, in small or in large commands. No node keeps that
// history for its next start, and a node that was down meanwhile gets the quotas.
func TestMetadataLogForgetsItsHistory(t *testing.T) {
	for _, job := range []struct{ commands, quotas, logBytesMax int }{{2000, 1, 100 << 10}, {40, 3000, 4 << 20}} {
		t.Run(fmt.Sprintf("%d commands of %d quotas", job.commands, job.quotas), func(t *testing.T) {
			nodetest.InBubble(t, func(t *testing.T) {
				c := nodetest.StartClusterWith(t, 3, func(cfg *node.Config) {
					cfg.Settings.SegmentEntries = 1 << 18
					cfg.Settings.SegmentBytes = 1 << 30
				})
				defer c.StopAll()
				leader, down, _ := c.Roles()
				c.Stop(down)

				command := &metadata.AlterQuotas{}
				for i := range job.quotas {
					command.Changes = append(command.Changes, quota.Change{
						Entity: quota.Entity{User: quota.Part{Name: "application-" + strconv.Itoa(i)}},
						Rates:  map[string]float64{"producer_byte_rate": 1 << 20},
					})
				}
				for range job.commands {
					nodetest.MustSucceed(t, c.Node(leader).Execute(t.Context(), command))
				}

				c.MustRestart(down)
				synctest.Wait()
				for id, n := range c.All() {
					if got := len(n.Topics().Quotas().Entities()); got != job.quotas {
						t.Errorf("node %d has %d quotas, want %d", id, got, job.quotas)
					}

					segments := nodetest.FilesOf(t, c.Disk(id), datadir.MetadataGroup, ".log")
					file, err := c.Disk(id).Open(segments[len(segments)-1])
					nodetest.MustSucceed(t, err)
					size, err := file.Size()
					nodetest.MustSucceed(t, err)
					nodetest.MustSucceed(t, file.Close())
					if size > int64(job.logBytesMax) {
						t.Errorf("node %d would replay %d bytes, want at most %d", id, size, job.logBytesMax)
					}
				}
			})
		})
	}
}

// Only a node whose segment starts at the same entry can lend a snapshot. A roll that the nodes make
// at different entries, as after a change of users or an upgrade, must not set them apart for good.
func TestCorruptMetadataSnapshotIsBorrowedAfterUnevenRolls(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		uneven := map[string]int{"kafka1": 60, "kafka2": 70, "kafka3": 80}
		c := nodetest.StartClusterWith(t, 3, func(cfg *node.Config) { cfg.Settings.SegmentEntries = uneven[cfg.Host] })
		defer c.StopAll()
		execute := func(commands int) {
			leader, _, _ := c.Roles()
			for i := range commands {
				nodetest.MustSucceed(t, c.Node(leader).Execute(t.Context(), &metadata.AlterQuotas{Changes: []quota.Change{{
					Entity: quota.Entity{User: quota.Part{Name: "application"}},
					Rates:  map[string]float64{"producer_byte_rate": float64(i + 1)},
				}}}))
			}
			nodetest.Advance(time.Second)
		}
		execute(100)

		c.StopAll()
		c.Configure = func(cfg *node.Config) { cfg.Settings.SegmentEntries = 1 << 18 }
		c.StartAll()
		execute(600)

		for _, id := range c.IDs() {
			c.Stop(id)
			for _, name := range nodetest.FilesOf(t, c.Disk(id), datadir.MetadataGroup, snapshot.Suffix) {
				nodetest.RewriteFile(t, c.Disk(id), name, func(b []byte) []byte { b[len(b)/2] ^= 1; return b })
			}
			if err := c.Start(id); err != nil {
				t.Fatalf("start of node %d with a corrupt snapshot: %v", id, err)
			}
		}
	})
}
