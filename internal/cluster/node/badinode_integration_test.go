//go:build integration

package node_test

import (
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

// stoppedCluster is three nodes with the topic "payments" on all of them, and "other" on node 1 alone.
// Node 1 has lost power, and the others were killed.
type stoppedCluster struct {
	disks           []*memfs.FS
	payments, other *metadata.Topic
}

func configureBadInodeCluster(cfg *node.Config) {
	badInodeConfig(cfg)
	cfg.Settings.LeaderBalanceInterval = 2 * time.Second
}

func stopCluster(t *testing.T) (s stoppedCluster) {
	synctest.Test(t, func(t *testing.T) {
		c := &nodetest.Corruptible{Cluster: nodetest.StartClusterWith(t, 3, configureBadInodeCluster)}
		c.Topic = c.CreateOn("payments", nodetest.DedupByHeader(), 1, 2, 3)
		s.payments = c.Topic
		s.other = c.CreateOn("other", nodetest.DedupByHeader(), 1)
		c.AwaitLeader(1)
		nodetest.WantStored(t, c.Node(1), c.Topic, paymentKeys, nodetest.Numbers(0, paymentKeys))
		nodetest.Advance(time.Second)

		c.CrashAll(false)
		for _, disk := range c.Disks() {
			s.disks = append(s.disks, disk.(*memfs.FS))
		}
		s.disks[0] = s.disks[0].CrashClone(0, nil)
	})
	return s
}

// cluster returns a copy of the nodes, which the test must start and stop.
func (s stoppedCluster) cluster(t *testing.T) *nodetest.Corruptible {
	c := &nodetest.Corruptible{Cluster: nodetest.NewCluster(t, 3), Topic: s.payments}
	c.Configure = configureBadInodeCluster
	c.CollectLogs()
	for _, id := range c.IDs() {
		c.SetDisk(id, s.disks[id-1].KillClone())
	}
	c.Reboot(1)
	return c
}

// callsOfStart returns the calls that a start of node 1 makes on the partition's files.
func (s stoppedCluster) callsOfStart(t *testing.T) (calls []errfs.Op) {
	synctest.Test(t, func(t *testing.T) {
		var log callLog
		c := s.cluster(t)
		c.SetDisk(1, log.wrap(c.Disk(1)))
		c.StartAll()
		calls = log.all()
		c.StopAll()
	})
	return calls
}

// wantWhole checks that node 1 leads again, with all records and keys.
func (s stoppedCluster) wantWhole(c *nodetest.Corruptible, count int) {
	c.T.Helper()
	nodetest.Eventually(c.T, "node 1 to lead", func() bool { return isServing(c.Node(1), s.payments) })
	c.AwaitFaults(nil, nil)
	wantPayments(c.T, c.Node(1), s.payments, count)
}

// wantServed checks that both partitions accept a record.
func (s stoppedCluster) wantServed(c *nodetest.Corruptible) {
	c.T.Helper()
	nodetest.WantStored(c.T, c.Node(1), s.other, 1, []int{0})
	nodetest.Eventually(c.T, "a record to be stored", func() bool {
		return nodetest.SendNumbered(c.T, c.Node(c.Leader(s.payments, 0)), s.payments, paymentKeys).Err == nil
	})
}

// Whichever call of a start fails, once or for good, the node starts and its replica becomes whole
// without an operator. Only a directory that cannot even be renamed needs one.
func TestReplicaWithBadInodeIsRepaired(t *testing.T) {
	t.Parallel()
	s := stopCluster(t)
	calls := s.callsOfStart(t)

	run := func(name string, wrap func(c *nodetest.Corruptible)) {
		t.Run(name, func(t *testing.T) {
			nodetest.InBubble(t, func(t *testing.T) {
				c := s.cluster(t)
				wrap(c)
				c.StartAll()
				defer c.StopAll()
				s.wantServed(c)
				s.wantWhole(c, paymentKeys+1)
			})
		})
	}

	for i := 0; i < len(calls); i += *nodetest.Stride {
		for _, errno := range errnosFor(i, diskErrnos) {
			run("once "+describeCall(calls[i], errno), func(c *nodetest.Corruptible) {
				c.SetDisk(1, errfs.Wrap(c.Disk(1), onPayments{errfs.OnIndex(i, errfs.Fail(errno))}))
			})
		}
	}

	// A file that can never be closed would fail the stop of the node.
	inodes := slices.DeleteFunc(distinct(calls), func(op errfs.Op) bool {
		return op == errfs.Op{Path: paymentsDir} || op.Kind == errfs.OpClose
	})
	for i := 0; i < len(inodes); i += nodetest.CrashStride {
		for _, errno := range errnosFor(i, diskErrnos) {
			run(describeCall(inodes[i], errno), func(c *nodetest.Corruptible) {
				c.SetDisk(1, badInodeFor(inodes[i], errno).Wrap(c.Disk(1)))
			})
		}
	}
}

// If the directory's own inode is corrupt, no new replica can take its name. The node keeps running
// and restarts, and finishes the rebuild once the file system is repaired.
func TestRebuildWaitsForDirectoryThatCannotBeRenamed(t *testing.T) {
	t.Parallel()
	s := stopCluster(t)
	synctest.Test(t, func(t *testing.T) {
		c := s.cluster(t)
		var faults errfs.Faults
		faults.Set(errfs.Fault{Path: paymentsDir, Errno: syscall.EBADMSG})
		c.SetDisk(1, errfs.Wrap(c.Disk(1), &faults))
		c.StartAll()
		defer c.StopAll()

		nodetest.Eventually(t, "the rebuild to begin", func() bool { return !c.HasFirstReplica(1) })
		nodetest.Advance(time.Second)
		c.Stop(1)
		c.MustRestart(1)
		s.wantServed(c)
		if c.Log(1).Count("it is offline and will be retried") == 0 {
			t.Errorf("the log does not say why the rebuild waits:\n%s", c.Log(1))
		}

		faults.Set()
		nodetest.Advance(node.RetryInterval)
		s.wantWhole(c, paymentKeys+1)
	})
}

// A replica that has left its node cannot be deleted, and the partition comes back.
func TestPartitionReturnsToNodeWithUndeletableFile(t *testing.T) {
	t.Parallel()
	s := stopCluster(t)
	synctest.Test(t, func(t *testing.T) {
		c := s.cluster(t)
		disk := c.Disk(1)
		c.SetDisk(1, errfs.NewBadInode(nodetest.FilesOf(t, disk, 1, ".log")[0], syscall.EIO, errfs.OpRemove).Wrap(disk))
		c.StartAll()
		defer c.StopAll()

		for _, nodes := range [][]int32{{2, 3}, {1, 2, 3}} {
			nodetest.Reassign(t, c.Node(2), c.AwaitTopic(2, "payments"), nodes...)
			nodetest.Advance(time.Second)
			c.AwaitIntactOn(len(nodes))
			nodetest.Advance(5 * time.Second)
		}
		s.wantWhole(c, paymentKeys)

		aside := slices.DeleteFunc(nodetest.GroupDirs(t, disk), func(name string) bool { return !strings.Contains(name, ".aside-") })
		if len(aside) != 1 {
			t.Fatalf("the directories %v are set aside, want one", aside)
		}
		if names, err := disk.List(strings.Replace(paymentsDir, "0000000000000001", aside[0], 1)); len(names) != 1 {
			t.Errorf("the old replica has left %v, %v, want only the bad file", names, err)
		}
	})
}

// A patch cannot be synced, as on a bad sector that the disk does not remap. The replica is rebuilt.
// Ending the process would only lead to the same patch at the next start.
func TestReplicaIsRebuiltIfItsPatchCannotBeSynced(t *testing.T) {
	t.Parallel()
	s := stopCluster(t)
	for name, text := range map[string]string{"open log": "<2>", "closed log": "<18>"} {
		t.Run(name, func(t *testing.T) {
			nodetest.InBubble(t, func(t *testing.T) {
				c := s.cluster(t)
				c.Configure = func(cfg *node.Config) { configureBadInodeCluster(cfg); nodetest.ScrubOften(cfg) }
				c.StartAll()
				defer c.StopAll()
				s.wantWhole(c, paymentKeys)
				c.Stop(1)

				disk := c.Disk(1)
				nodetest.FlipInLog(t, disk, text, 0)
				logs := nodetest.FilesOf(t, disk, 1, ".log")
				k := slices.IndexFunc(logs, func(log string) bool {
					return strings.Contains(string(nodetest.Content(t, disk, log)), "="+text[1:])
				})
				c.SetDisk(1, errfs.NewBadInode(logs[k], syscall.EIO, errfs.OpSyncData).Wrap(disk))
				c.MustRestart(1)

				c.AwaitRebuilt(1)
				s.wantWhole(c, paymentKeys)
			})
		})
	}
}
