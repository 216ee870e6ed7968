//go:build integration

package node_test

import (
	"testing"

	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/offline"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

// The last batches fill the memtable, so a run has their keys while only the WAL has their records.
func TestDiscardWALRemovesKeysOfLostRecords(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		mem, cfg := memfs.New(), nodetest.Config
		nodetest.WithSmallWAL(&cfg)
		n, own := nodetest.OpenWith(t, mem, cfg), map[string]string{"dedup.by": "header", "max.message.bytes": "2000000"}
		topic, err := n.CreateTopic(t.Context(), node.NewTopic{Name: "payments", Partitions: 1, Replication: -1, Settings: own}, false)
		if err != nil {
			t.Fatal(err)
		}
		for _, keys := range [][]int{nodetest.Numbers(3, 1<<15), nodetest.Numbers(1<<15, 1<<16), {0}, {1}, {2}} {
			if a := nodetest.SendNumbered(t, n, topic, keys...); a.Err != nil {
				t.Fatal(a.Err)
			}
		}
		nodetest.Eventually(t, "a key run", func() bool { return n.StoredLog(1).Prefix().Manifest().KeysEnd == 1<<16 })
		crashed := mem.CrashClone(0, nil)
		nodetest.Close(t, n)
		nodetest.CorruptFrame(t, crashed, "<1>")
		for _, missingRun := range []bool{false, true} {
			fs := crashed.KillClone()
			if missingRun {
				nodetest.RemoveFirst(t, fs, ".keys")
			}
			if plan, err := offline.DiscardWAL(nodetest.OfflineEnv(fs, 2), nodetest.Config.Dir, nodetest.ConfirmedWAL); err != nil || len(plan.Corrupt) > 0 {
				t.Fatalf("with a missing run %t: DiscardWAL = %+v, %v", missingRun, plan, err)
			}
			n := nodetest.Open(t, fs, 2)
			nodetest.WantStored(t, n, topic, 5, []int{1, 2})
			nodetest.WantStored(t, n, topic, 5, nil)
			nodetest.Close(t, n)
		}
	})
}
