//go:build integration

package offline_test

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/offline"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

// Wherever the process or the machine stops, the node does not start before every partition has its
// marks and clamps.
func TestDiscardWALSurvivesEveryCrash(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		c := nodetest.CrashWithWAL(t)
		nodetest.CorruptFrame(t, c.FS, "gap 3")
		nodetest.CorruptFrame(t, c.FS, "tail 5")
		rng := rand.New(rand.NewPCG(1, 1))
		type crash struct {
			fs   *memfs.FS
			boot byte
		}
		var crashes []crash
		fs := errfs.Wrap(c.FS, nodetest.OnOp(func(op errfs.Op) {
			if !slices.Contains([]errfs.Kind{errfs.OpRead, errfs.OpList, errfs.OpSize, errfs.OpOpen, errfs.OpClose}, op.Kind) {
				crashes = append(crashes, crash{c.FS.KillClone(), 2}, crash{c.FS.CrashClone(50, rng), 3})
			}
		}))
		plan, err := offline.DiscardWAL(nodetest.OfflineEnv(fs, 2), nodetest.Config.Dir, nodetest.ConfirmedWAL)
		if err != nil || len(plan.Partitions) != 4 || len(plan.Corrupt) > 0 || !plan.GroupsComplete ||
			!slices.Equal(plan.Partitions[1].Groups, []offline.AffectedGroup{{Name: "billing", Committed: 6, Resume: 3, Clamped: true}}) || plan.Partitions[1].Partition.TornBytes == 0 {
			t.Fatalf("plan = %+v, %v", plan, err)
		}
		for i, at := range append(crashes, crash{c.FS.CrashClone(0, rng), 3}) {
			if i%nodetest.CrashStride != 0 {
				continue
			}
			if _, err := offline.DiscardWAL(nodetest.OfflineEnv(at.fs, at.boot), nodetest.Config.Dir, nodetest.ConfirmedWAL); err != nil && !strings.Contains(err.Error(), "not corrupt") {
				t.Fatalf("crash %d: %v", i, err)
			}
			n := nodetest.Open(t, at.fs, at.boot)
			for name, end := range map[string]int{"gap": 3, "tail": 5, "whole": 6} {
				_, offsets := nodetest.ReadAll(t, n, c.Topics[name])
				if committed := committedOffsets(t, n, name, "billing")[0]; len(offsets) != end || committed != int64(end) {
					t.Errorf("crash %d: %s serves %v and has commit %d, want %d", i, name, offsets, committed, end)
				}
				if a := nodetest.Produce(t, n, c.Topics[name], c.Once, 1); a.Err != nil || a.Base != batch.Offset(end) {
					t.Errorf("crash %d: second batch of a producer that %s does not know = %+v", i, name, a)
				}
			}
			if a := nodetest.Produce(t, n, c.Topics["whole"], c.Main, 5); a.Err != nil || a.Base != 5 {
				t.Errorf("crash %d: retry = %+v", i, a)
			}
			nodetest.Close(t, n)
		}
	})
}
