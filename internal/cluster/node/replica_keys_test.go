package node

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// Neither hung jobs of other kinds nor the slow reads of many other partitions delay a lookup.
func TestKeyLookupsWaitForNoOtherJob(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h, hung := &host{node: new(Node)}, make(chan struct{})
		h.node.keys.init(1<<20, h.node.cfg.Memory, nil)
		for _, kind := range []partition.KeyJob{partition.KeyMerge, partition.KeyFlush, partition.KeyRewrite, partition.KeyLookup} {
			for range 100 {
				h.RunKeyJob(kind, func() { <-hung })
			}
		}
		h.RunKeyJob(partition.KeyLookup, func() { close(hung) }) // or else the test deadlocks
		h.node.keys.close()
	})
}

// A merge rests as long as it has worked, and ends before it takes the disk below its low-water
// mark.
func TestKeyMergeIsPaced(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 1)
		defer c.stopAll()
		n := c.nodes[0]
		pause := (&host{node: n}).KeyMergePause()
		advance(50 * time.Millisecond)
		began := time.Now()
		if err := pause(); err != nil || time.Since(began) != 50*time.Millisecond {
			t.Errorf("after 50 ms of work: rested for %v, %v", time.Since(began), err)
		}
		n.space.Spend(n.space.Room() - keyMergeStepBytes)
		if err := pause(); err == nil || errors.Is(err, vfs.ErrDiskFull) || n.space.Full() {
			t.Errorf("near the low-water mark: %v, and full = %t; want an error that leaves the disk usable", err, n.space.Full())
		}
	})
}

// The keys of a sleeping partition expire, even if no retention or producer check runs.
func TestIdlePartitionExpiresItsKeys(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := startClusterWith(t, 3, func(cfg *Config) {
			cfg.Settings.RetentionInterval, cfg.Settings.ProducerExpiryInterval = time.Hour, time.Hour
		})
		defer c.stopAll()
		topic := c.createOn("payments", map[string]string{"dedup.by": "content", "dedup.window.ms": "60000"}, 0, 1, 2)
		leader := c.nodes[c.leader(topic, 0)]
		const encodedRecord = "\x0e\x00\x00\x00\x01\x02v\x00" // a null key and the value v
		acked := make(done, 1)
		submit(t, leader, topic, submissionOf(t, producerID(t, leader), 0, acked, encodedRecord))
		if a := <-acked; a.Err != nil {
			t.Fatal(a.Err)
		}
		for _, want := range []int64{3, 0} {
			advance(time.Second)
			var held int64
			for _, n := range c.nodes {
				r, _ := n.Partition(topic.ID, 0)
				held += r.Status().KeysHeld
			}
			if held != want {
				t.Fatalf("the replicas hold %d keys, want %d", held, want)
			}
			advance(time.Duration(want) * time.Minute)
		}
	})
}
