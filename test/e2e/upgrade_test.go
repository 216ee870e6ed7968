//go:build soak

package e2e

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

func buildRelease(t *testing.T, commit string) string {
	t.Helper()
	binary, err := brokerproc.BuildCommit(t.Context(), commit, t.TempDir())
	noError(t, err)
	return binary
}

// The nodes of a cluster at version 1 are rolled back to the previous release one by one, and
// upgraded again. In every mix, each node serves admin requests, producers and consumer groups,
// retention works, and nothing is lost.
func TestRollbackAndUpgrade(t *testing.T) {
	t.Parallel()
	first, released := buildRelease(t, brokerproc.FirstRelease), buildRelease(t, brokerproc.SecondRelease)
	c := startAtVersion1(t, first, brokerproc.ClusterConfig{Nodes: 3, Set: []string{"log.retention.check.interval.ms=200"}})
	kept := replicatedTopic(t, c, nil)
	for step, binary := range []string{released, released, released, oncemq(t), oncemq(t), oncemq(t)} {
		restartWith(t, c, step%3, binary)
		awaitFullISR(t, c, kept)
		for node := range c.Nodes() {
			record := fmt.Sprintf("step %d node %d\n", step, node+1)
			mustRun(t, c.Node(node), record, "produce", kept.Name)
			if got := mustRun(t, c.Node(node), "", "consume", kept.Name, "--group", "billing", "-e"); got != record {
				t.Fatalf("the group read %q, want %q", got, record)
			}
			expireAndDelete(t, c, node)
		}
	}
	if got := strings.Count(mustRun(t, c.Node(0), "", "consume", kept.Name, "-e"), "\n"); got != 18 {
		t.Errorf("%d records, want 18", got)
	}
}

// expireAndDelete creates, fills, expires and deletes a topic through one node. Each node leads one
// of its partitions.
func expireAndDelete(t *testing.T, c *brokerproc.Cluster, node int) {
	t.Helper()
	b := c.Node(node)
	topic, err := dial(t, b).CreateReplicatedTopic("brief", 3, 3, nil)
	if err != nil {
		t.Fatal(err)
	}
	for partition := range 3 {
		mustRun(t, b, "record\n", "produce", topic.Name, "-p", fmt.Sprint(partition))
	}
	mustRun(t, b, "", "topic", "alter", topic.Name, "--config", "retention.ms=1")
	for partition := range int32(3) {
		eventually(t, func() (bool, string) {
			for _, address := range c.Addrs() {
				conn, err := rawclient.Dial(address, rawclient.Options{Timeout: time.Second})
				if err != nil {
					continue
				}
				start, _, err := conn.Offsets(topic, partition)
				if conn.Close(); err == nil && start == 1 {
					return true, ""
				}
			}
			return false, fmt.Sprintf("retention has not deleted the record of partition %d", partition)
		})
	}
	mustRun(t, b, "", "topic", "delete", topic.Name, "--yes")
}
