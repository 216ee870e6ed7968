//go:build integration

package partialfailure

import (
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

// A node with a low partition limit gets no more replicas than that, whichever node is asked.
func TestPartitionLimitOfAnotherNode(t *testing.T) {
	c := newCluster(t)
	c.Must(c.Start(0))
	c.Must(c.Start(1))
	c.Must(c.StartWith(2, func(cfg *brokerproc.Config) {
		cfg.Set = append(cfg.Set, "partition.max.per.node=50")
	}))
	for node := range nodeCount {
		c.AwaitNodeReady(node)
	}
	c.CreateTopic("fits", 40, noNode)

	conn := c.Dial(0)
	if _, err := conn.CreateReplicatedTopic("too-many", 11, 3, nil); err == nil || !strings.Contains(err.Error(), "node 3 can open only 10 more") {
		t.Errorf("11 more partitions on every node: %v, want the limit of node 3", err)
	}
	if _, err := conn.CreateReplicatedTopic("elsewhere", 30, 2, nil); err != nil {
		t.Errorf("partitions that fit on the other nodes: %v", err)
	}
	if _, err := conn.CreateReplicatedTopic("last", 10, 3, nil); err != nil {
		t.Errorf("partitions up to the limit: %v", err)
	}
}
