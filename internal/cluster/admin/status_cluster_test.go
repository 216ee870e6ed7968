package admin_test

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

func summarizeStatus(s adminapi.Status) string {
	text := fmt.Sprintf("%d partitions, %d leaderless, %d under-replicated, %d moving", s.PartitionCount, s.Leaderless, s.UnderReplicated, s.Moving)
	for _, p := range s.Partitions {
		text += fmt.Sprintf("\n%s/%d +%v -%v waits for %s", p.Topic, p.Partition, p.Adding, p.Removing, p.WaitsFor)
	}
	return text
}

// Status responds within its timeout while nodes are frozen, with and without a majority.
func TestStatusWithFrozenNodes(t *testing.T) {
	nodetest.InCluster(t, 3, func(t *testing.T, c *nodetest.Cluster) {
		c.Create(1, nodetest.NewTopic("payments", 1, 3))
		c.Create(1, nodetest.NewTopic("other", 2, 1))
		await := func(want string, up int, current bool) (s adminapi.Status) {
			t.Helper()
			nodetest.Eventually(t, want, func() bool {
				start := time.Now()
				s, _ = c.Node(1).Admin.Status(t.Context(), adminapi.StatusArguments{Topic: "payments", Listed: 10})
				if took := time.Since(start); took > time.Second {
					t.Fatalf("Status took %v", took)
				}
				return summarizeStatus(s) == want && s.Current == current && s.Nodes[1].Up == (up > 1) && s.Nodes[2].Up == (up > 2)
			})
			return s
		}
		s := await("1 partitions, 0 leaderless, 0 under-replicated, 0 moving", 3, true)
		if q := s.Quorum; q.Leader == nil || len(q.Members) != 3 || s.Nodes[2].Replicas != 1 || *s.Nodes[2].VersionMax != int16(metadata.VersionMax) {
			t.Errorf("healthy cluster: %+v", s)
		}
		if _, err := c.Node(1).Admin.Status(t.Context(), adminapi.StatusArguments{Topic: "missing"}); !errors.Is(err, metadata.ErrUnknownTopic) {
			t.Errorf("missing topic: error = %v", err)
		}
		defer c.Net.Freeze(c.Node(3).Config.PeerAddress)()
		await("1 partitions, 0 leaderless, 1 under-replicated, 0 moving\npayments/0 +[] -[] waits for node 3 to come up", 2, true)
		c.Net.Freeze(c.Node(2).Config.PeerAddress)
		await("1 partitions, 1 leaderless, 0 under-replicated, 0 moving\npayments/0 +[] -[] waits for nodes 2,3 to come up", 1, false)
	})
}
