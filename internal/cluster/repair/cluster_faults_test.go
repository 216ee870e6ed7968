//go:build integration

package repair_test

import (
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/repair"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/offline"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/logtest"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

// With all copies corrupt and beyond patching, the last replica to find out keeps leading.
func TestLeadershipSettlesWhenAllReplicasAreCorrupt(t *testing.T) {
	t.Parallel()
	nodetest.RunCorruptibleWith(t, nodetest.HoldRebuilds, func(t *testing.T, c *nodetest.Corruptible) {
		disks := c.RestartUnpatchable()
		for k := range 2 {
			leader := c.Leader(c.Topic, 0)
			c.CorruptLeader(disks, k)
			c.AwaitLeader(nodetest.OtherTwo(leader))
		}
		c.CorruptLeader(disks, 2)
		c.AwaitFaults(nil, []int32{1, 2, 3})
		c.WantStableFor(20 * time.Second)
		c.Produce(1)
		c.Stop(c.Leader(c.Topic, 0))
		c.Produce(1)
		c.WantStableFor(10 * time.Second)
	})
}

// Every node knows of a replica that startup found corrupt, also after its own restart.
func TestOfflineReplicaIsKnownToAllNodes(t *testing.T) {
	t.Parallel()
	nodetest.RunCorruptibleWith(t, nodetest.HoldRebuilds, func(t *testing.T, c *nodetest.Corruptible) {
		c.Stop(2)
		logs := nodetest.FilesOf(t, c.Disk(2), 1, ".log")
		nodetest.RewriteFile(t, c.Disk(2), logs[len(logs)-1], func(b []byte) []byte { b[len(b)-1] ^= 1; return b })
		for _, id := range []int32{2, 3} {
			if c.Node(id) != nil {
				c.Stop(id)
			}
			if err := c.Start(id); err != nil {
				t.Fatal(err)
			}
			c.AwaitFaults([]int32{2}, []int32{2})
		}
		nodetest.DeleteTopic(t, c.Node(1), "payments")
		c.AwaitFaults(nil, nil)
	})
}

// The only replica serves the records around the corruption, and remembers it until the segment is
// restored, deleted or discarded.
func TestUnreplicatedCorruptionIsRememberedUntilGone(t *testing.T) {
	t.Parallel()
	for name, end := range map[string]func(t *testing.T, fs *memfs.FS, n *nodetest.Node, topic *metadata.Topic) *nodetest.Node{
		"restored": func(t *testing.T, fs *memfs.FS, n *nodetest.Node, _ *metadata.Topic) *nodetest.Node {
			nodetest.FlipFirstRecord(t, fs, 1)
			nodetest.Advance(repair.RereadInterval)
			return n
		},
		"deleted": func(t *testing.T, _ *memfs.FS, n *nodetest.Node, topic *metadata.Topic) *nodetest.Node {
			p, _ := n.Partition(topic.ID, 0)
			if _, err := p.DeleteRecords(t.Context(), 25); err != nil {
				t.Fatal(err)
			}
			return n
		},
		"discarded": func(t *testing.T, fs *memfs.FS, n *nodetest.Node, _ *metadata.Topic) *nodetest.Node {
			nodetest.Close(t, n)
			if _, err := offline.DiscardCorrupt(nodetest.OfflineEnv(fs, 1), nodetest.Config.Dir, "payments", 0, nodetest.Confirmed, nodetest.Confirmed); err != nil {
				t.Fatal(err)
			}
			return nodetest.OpenWith(t, fs, nodetest.SmallSegments())
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				fs, logs := memfs.New(), new(logtest.Buffer)
				n := nodetest.OpenWith(t, fs, nodetest.SmallSegments())
				id, topic := nodetest.ProducerID(t, n), nodetest.Create(t, n, "payments", 1)
				for i := range batch.Sequence(30) {
					nodetest.Produce(t, n, topic, id, i)
					synctest.Wait()
				}
				bad := nodetest.FlipFirstRecord(t, fs, 1)
				for offset := range batch.Offset(30) {
					if err := nodetest.ReadAt(n, topic, offset); (err != nil) != (offset == bad) {
						t.Errorf("read at %d = %v; only %d is corrupt", offset, err, bad)
					}
				}
				nodetest.Close(t, n)
				n = nodetest.OpenWithLog(t, fs, nodetest.SmallSegments(), logs)
				nodetest.Advance(3 * repair.RereadInterval)
				if got := n.Stats().CorruptReplicas; got != 1 || logs.Lines(filepath.Base(nodetest.FilesOf(t, fs, 1, ".log")[1])) != 1 {
					t.Errorf("%d corrupt replicas after a restart, want 1 and one log line:\n%s", got, logs)
				}
				n = end(t, fs, n, topic)
				defer nodetest.Close(t, n)
				nodetest.Advance(time.Second)
				if got, marker := n.Stats().CorruptReplicas, nodetest.FilesOf(t, fs, 1, "corrupt"); got != 0 || len(marker) != 0 {
					t.Errorf("%d corrupt replicas and marker %v, want none", got, marker)
				}
			})
		})
	}
}
