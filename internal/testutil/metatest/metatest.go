// Package metatest has a cluster's metadata without Raft, and a data directory in memory, for the
// tests of single parts of a node.
package metatest

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/statefile"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// Cluster applies metadata commands at once. Its methods are safe for concurrent use.
type Cluster struct {
	t     testing.TB
	mu    sync.Mutex
	state *metadata.State
}

// New returns a cluster of the newest version, with nodes that are numbered from 1.
func New(t testing.TB, nodes int32) *Cluster {
	c := &Cluster{t: t, state: metadata.New()}
	c.Must(&metadata.CreateCluster{ID: metadata.ID{1}, FirstProducerIDBlock: 1})

	founder := metadata.Founder{Node: 1, Disk: metadata.ID{1}}
	c.Must(&metadata.Finalize{Version: metadata.VersionMax, Founders: []metadata.Founder{founder}})

	for node := int32(1); node <= nodes; node++ {
		c.Must(&metadata.JoinNode{Disk: metadata.ID{byte(node)}, Address: fmt.Sprint("host:", node)})
		c.Must(&metadata.RegisterNode{Node: node, Nonce: metadata.ID{1}, Host: "host", Port: node})
	}
	return c
}

// View returns the current metadata.
func (c *Cluster) View() *metadata.View {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.state.View()
}

// Execute applies a command, and returns its rejection.
func (c *Cluster) Execute(_ context.Context, command metadata.Command) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	result, err := c.state.Apply(metadata.Encode(command))
	return errors.Join(err, result.Rejected)
}

// Must applies a command, and fails the test if it is rejected.
func (c *Cluster) Must(command metadata.Command) {
	c.t.Helper()
	c.check(c.Execute(c.t.Context(), command))
}

// CreateTopic creates a topic with one partition on the given nodes.
func (c *Cluster) CreateTopic(name string, nodes ...int32) *metadata.Topic {
	c.t.Helper()
	create := &metadata.CreateTopic{Name: name, Partitions: [][]int32{nodes}, Rules: 1}
	copy(create.ID[:], name)
	c.Must(create)

	topic, _ := c.View().ByName(name)
	return topic
}

// NewDir returns a data directory of a node that has only its state file.
func (c *Cluster) NewDir(fsys vfs.FS, node int32) *datadir.Dir {
	c.t.Helper()
	defaults := settings.Defaults()
	dir := &datadir.Dir{
		FS:             fsys,
		Path:           "/data",
		SegmentBytes:   defaults.SegmentBytes,
		SegmentEntries: defaults.SegmentEntries,
	}

	c.check(fsys.MkdirAll(dir.GroupsDir()))
	c.check(dir.CreateState(statefile.NodeIdentity{Cluster: metadata.ID{1}, Node: uint32(node)}))
	c.t.Cleanup(func() { _ = dir.Close() })
	return dir
}

// CreateReplica creates the files of a topic's first partition in dir, and leaves its log closed.
func (c *Cluster) CreateReplica(dir *datadir.Dir, topic *metadata.Topic) raftlog.Config {
	c.t.Helper()
	cfg := dir.PartitionConfig(topic, 0)
	cfg.Identity.Replica = ReplicaOn(topic, dir.NodeID())
	c.check(raftlog.CreateGroup(cfg, *cfg.InitialSnapshot))
	return cfg
}

// ReplicaOn returns the replica that a topic's first partition has on a node, or 0.
func ReplicaOn(topic *metadata.Topic, node int32) raftid.Replica {
	replica, _ := topic.Partitions[0].Placement().On(node)
	return replica
}

func (c *Cluster) check(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}
