package node

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
)

// startLimitedCluster starts three nodes, of which the third can hold limit replicas.
func startLimitedCluster(t *testing.T, limit int) *testCluster {
	c := startCluster(t, 3)
	c.stopAll()
	c.configure = func(cfg *Config) {
		if cfg.PeerAddress == c.founders[2] {
			cfg.PartitionsMax = limit
		}
	}
	c.startAll()
	synctest.Wait()
	return c
}

// The partition limit of every node that would hold a replica counts, also while that node is down.
func TestPartitionLimitOfPeerIsEnforced(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := startLimitedCluster(t, 4)
		defer c.stopAll()
		n := c.nodes[0]
		topic := c.create(1, newTopic("fits", 3, 3))
		wantRejected := func(what string, err error) {
			t.Helper()
			if !errors.Is(err, metadata.ErrInvalidPartitions) || !strings.Contains(err.Error(), "2, but node 3 can open only 1 more") {
				t.Errorf("%s: %v, want the limit of node 3", what, err)
			}
		}
		for range 2 {
			for _, validateOnly := range []bool{true, false} {
				_, err := n.CreateTopic(t.Context(), newTopic("more", 2, 3), validateOnly)
				wantRejected("three replicas", err)
				_, err = n.CreateTopic(t.Context(), NewTopic{Name: "more", Assignment: [][]int32{{3}, {3}}}, validateOnly)
				wantRejected("manual assignment", err)
				wantRejected("added partitions", n.AddPartitions(t.Context(), topic, 5, nil, validateOnly))
			}
			if c.nodes[2] != nil {
				c.create(0, newTopic("elsewhere", 9, 2))
				c.stop(2)
				advance(2 * statusAgeMax)
			}
		}
		if got := n.Topics().Loads()[3].Replicas; got != 3 {
			t.Errorf("replicas on node 3 = %d, want 3", got)
		}
	})
}

// Concurrent requests to one node fill a peer exactly to its limit.
func TestConcurrentCreationsFillPeerToItsLimit(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := startLimitedCluster(t, 8)
		defer c.stopAll()
		var created atomic.Int32
		var all sync.WaitGroup
		for i := range 12 {
			all.Go(func() {
				if _, err := c.nodes[0].CreateTopic(t.Context(), newTopic(fmt.Sprint("topic", i), 1, 3), false); err == nil {
					created.Add(1)
				} else if !errors.Is(err, metadata.ErrInvalidPartitions) {
					t.Error(err)
				}
			})
		}
		if all.Wait(); created.Load() != 8 {
			t.Errorf("created %d topics, want 8", created.Load())
		}
	})
}
