//go:build integration

package node_test

import (
	"math"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

// inodeLimit is a disk that creates no file while it is exhausted.
type inodeLimit struct {
	vfs.FS
	exhausted atomic.Bool
}

func (d *inodeLimit) Create(name string) (vfs.File, error) {
	if d.exhausted.Load() {
		return nil, syscall.ENOSPC
	}
	return d.FS.Create(name)
}

func (d *inodeLimit) FreeInodes(string) (int64, error) {
	if d.exhausted.Load() {
		return 0, nil
	}
	return math.MaxInt64, nil
}

func TestStatusNamesNodeWithoutInodes(t *testing.T) {
	nodetest.RunTight(t, 3, nil, func(c *nodetest.TightCluster) {
		disk := &inodeLimit{FS: c.Disk(3)}
		c.Stop(3)
		c.SetDisk(3, disk)
		c.MustRestart(3)
		awaitStatus := func(what string, is func(adminapi.Status) bool) {
			nodetest.Eventually(c.T, what, func() bool {
				s, err := c.Node(1).Admin.Status(c.T.Context(), adminapi.StatusArguments{Listed: 1})
				return err == nil && is(s)
			})
		}

		disk.exhausted.Store(true)
		c.Create(1, node.NewTopic{Name: "a", Assignment: [][]int32{{1, 2, 3}}})
		awaitStatus("a partition that waits for inodes", func(s adminapi.Status) bool {
			return !s.Nodes[0].OutOfInodes && s.Nodes[2].OutOfInodes &&
				len(s.Partitions) == 1 && strings.HasPrefix(s.Partitions[0].WaitsFor, "free inodes on node 3")
		})

		disk.exhausted.Store(false)
		awaitStatus("the recovery", func(s adminapi.Status) bool { return !s.Nodes[2].OutOfInodes && len(s.Partitions) == 0 })
	})
}
