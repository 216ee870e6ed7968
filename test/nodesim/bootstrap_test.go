//go:build integration

package nodesim

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"
)

// All nodes wait with a mistyped founder list, and lose power at random moments while it is
// corrected on one after another. They form one cluster, which serves.
func TestCorrectedFounderList(t *testing.T) {
	for seed := range uint64(3) {
		synctest.Test(t, func(t *testing.T) {
			c, rng := newCluster(seed), rand.New(rand.NewPCG(seed, 0))
			defer c.finish(t, fmt.Sprint("corrected founders ", seed))
			for _, id := range nodes {
				c.machines[id].founders = []string{"node1:9192", "node2:9192", "node3:9192", "node4:9192"}
				c.start(id, keepAll)
			}
			for _, at := range append(rng.Perm(len(nodes)), rng.Perm(len(nodes))...) {
				pause(time.Duration(rng.Int64N(int64(200 * time.Millisecond))))
				c.powerOff(nodes[at], rng)
				c.machines[nodes[at]].founders = nil
				c.start(nodes[at], keepAll)
			}
			clusters := map[string]bool{}
			for _, id := range nodes {
				p := c.machines[id].process.Load()
				if c.eventually(id.String()+" is open", func() bool { return p.broker.Load() != nil }) {
					clusters[p.broker.Load().Node.ClusterID()] = true
				}
			}
			if len(clusters) != 1 {
				t.Fatalf("seed %d: cluster IDs = %v, want one", seed, clusters)
			}
			c.checkRecovery([]string{"orders"}, nil)
		})
	}
}
