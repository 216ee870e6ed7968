//go:build integration

package node_test

import (
	"errors"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

// A merge rests as long as it has worked, and ends before it takes the disk below its low-water
// mark.
func TestKeyMergeIsPaced(t *testing.T) {
	nodetest.InCluster(t, 1, func(t *testing.T, c *nodetest.Cluster) {
		n := c.Node(1)
		pause := n.KeyMergePause()
		nodetest.Advance(50 * time.Millisecond)
		began := time.Now()
		n.Parts().Dir.Pacer.ObserveSync(began.Add(-time.Second))
		if err := pause(); err != nil || time.Since(began) != 100*time.Millisecond {
			t.Errorf("after 50 ms of work and a slow sync: rested for %v, %v", time.Since(began), err)
		}
		n.Parts().Space.Spend(n.Parts().Space.Room() - node.KeyMergeStepBytes)
		if err := pause(); err == nil || errors.Is(err, vfs.ErrDiskFull) || n.DiskFull() {
			t.Errorf("near the low-water mark: %v, and full = %t; want an error that leaves the disk usable", err, n.DiskFull())
		}
	})
}

// The keys of a sleeping partition expire, even if no retention or producer check runs.
func TestIdlePartitionExpiresItsKeys(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		c := nodetest.StartClusterWith(t, 3, func(cfg *node.Config) {
			cfg.Settings.RetentionInterval, cfg.Settings.ProducerExpiryInterval = time.Hour, time.Hour
		})
		defer c.StopAll()
		topic := c.CreateOn("payments", map[string]string{"dedup.by": "content", "dedup.window.ms": "60000"}, 1, 2, 3)
		leader := c.Node(c.Leader(topic, 0))
		const encodedRecord = "\x0e\x00\x00\x00\x01\x02v\x00" // a null key and the value v
		acked := make(nodetest.Acks, 1)
		nodetest.Submit(t, leader, topic, nodetest.SubmissionOf(t, nodetest.ProducerID(t, leader), 0, acked, encodedRecord))
		if a := <-acked; a.Err != nil {
			t.Fatal(a.Err)
		}
		for _, want := range []int64{3, 0} {
			nodetest.Advance(time.Second)
			var held int64
			for _, n := range c.All() {
				r, _ := n.Partition(topic.ID, 0)
				held += r.Status().KeysHeld
			}
			if held != want {
				t.Fatalf("the replicas hold %d keys, want %d", held, want)
			}
			nodetest.Advance(time.Duration(want) * time.Minute)
		}
	})
}
