package node_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

// replicaOn returns the first replica ID of a node.
func replicaOn(node int32) raftid.Replica {
	return metadata.ReplicaID(node, metadata.FirstIncarnation)
}

const day = 24 * time.Hour

func finalize(t *testing.T, n *nodetest.Node, without ...int32) error {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	return n.Finalize(ctx, without)
}

// leading counts the partitions of a topic whose replica on n considers itself the leader.
func leading(n *nodetest.Node, topic *metadata.Topic) int {
	count := 0
	for i := range topic.Partitions {
		if p, ok := n.Partition(topic.ID, int32(i)); ok && p.Leadership().Leader.Node() == n.NodeID() {
			count++
		}
	}
	return count
}

// awaitInSync waits until the given number of Raft groups have a leader with all nodes in its ISR.
// The leader table cannot tell, since it lists all replicas while the leader is unknown.
func awaitInSync(c *nodetest.Cluster, groups int) {
	c.T.Helper()
	nodetest.Eventually(c.T, "all replicas in sync", func() bool {
		inSync := 0
		for _, n := range c.All() {
			for _, r := range n.Parts().Members.All() {
				if l := r.Leadership(); l.Ready && len(l.InSync) == c.Size() {
					inSync++
				}
			}
		}
		return inSync == groups
	})
}

// padMetadata appends more than one Raft message of commands to the metadata log, so that a node
// which catches up applies the entries before and after them in separate steps.
func padMetadata(t *testing.T, n *nodetest.Node) {
	t.Helper()
	change := set(map[string]string{"padding": strings.Repeat("x", 600<<10)})
	for range 3 {
		if err := n.AlterTopic(t.Context(), &metadata.Topic{Name: "absent"}, change); !errors.Is(err, metadata.ErrUnknownTopic) {
			t.Fatal(err)
		}
	}
}
