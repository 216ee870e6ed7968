//go:build integration

package node_test

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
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

// The node advises the deletion of topics, so that must work wherever in a segment of the metadata
// log the command falls.
func TestTopicsAreDeletedWithoutInodes(t *testing.T) {
	const segmentEntries = 4
	nodetest.RunTight(t, 3, func(cfg *node.Config) { cfg.Settings.SegmentEntries = segmentEntries }, func(c *nodetest.TightCluster) {
		var disks []*inodeLimit
		for _, id := range c.IDs() {
			disks = append(disks, &inodeLimit{FS: c.Disk(id)})
			c.Stop(id)
			c.SetDisk(id, disks[id-1])
			c.MustRestart(id)
		}

		var topics []*metadata.Topic
		for i := range 2 * segmentEntries {
			topics = append(topics, c.CreateOn(fmt.Sprint("topic-", i), nil, 1, 2, 3))
		}
		nodetest.Advance(time.Second)

		for _, disk := range disks {
			disk.exhausted.Store(true)
		}
		for _, topic := range topics {
			dir := filepath.Dir(nodetest.FilesOf(c.T, disks[0], raftid.Group(topic.Partitions[0].Group), ".log")[0])

			ctx, cancel := context.WithTimeout(c.T.Context(), time.Minute)
			err := c.Node(1).DeleteTopic(ctx, topic)
			cancel()
			nodetest.MustSucceed(c.T, err)

			for _, disk := range disks {
				nodetest.Eventually(c.T, "the removal of "+dir, func() bool {
					_, err := disk.List(dir)
					return errors.Is(err, fs.ErrNotExist)
				})
			}
		}
	})
}
