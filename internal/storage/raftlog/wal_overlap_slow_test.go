//go:build integration || race

package raftlog

import (
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
)

// One group gets batches at an interval. In virtual time, each waits for about one sync on a disk
// whose syncs overlap, also if they outnumber the frames. A fast disk gets one frame at a time.
func TestBatchWaitsForOneSync(t *testing.T) {
	for _, c := range []struct {
		sync, interval time.Duration
		overlaps       bool
		maxSyncs       float64
	}{
		{sync: 5 * time.Millisecond, interval: time.Millisecond, overlaps: true, maxSyncs: 1.05},
		{sync: 5 * time.Millisecond, interval: 210 * time.Microsecond, overlaps: true, maxSyncs: 1.15},
		{sync: 500 * time.Microsecond, interval: 110 * time.Microsecond, overlaps: false, maxSyncs: 1.6},
	} {
		synctest.Test(t, func(t *testing.T) {
			const batches, warmup = 1800, 1500
			n := newWALNode(t, 1)
			n.inject = on(errfs.OpSyncData, "", func() error { time.Sleep(c.sync); return nil })
			must(t, n.start(16, WALConfig{Bytes: 32 << 20, Now: time.Now}))
			g := n.groups[0]
			g.add(10)
			time.Sleep(time.Second) // for the first files
			synctest.Wait()
			var sent [batches + 2]time.Time
			var waited time.Duration
			g.w.sink = sink{func(responses []*pb.Message) {
				for _, m := range responses {
					if m.GetIndex() > warmup {
						waited += time.Since(sent[m.GetIndex()])
					}
				}
			}, func(err error) { t.Error(err) }}
			for serial := 2; serial <= batches; serial++ {
				sent[serial] = time.Now()
				g.add(10)
				time.Sleep(c.interval)
			}
			must(t, n.stop())
			syncs, overlaps := float64(waited/(batches-warmup))/float64(c.sync), n.flushers.WALStats().Overlapped > 0
			if syncs < 1 || syncs > c.maxSyncs || overlaps != c.overlaps {
				t.Errorf("syncs of %v: a batch waits for %.2f, want 1 to %v; frames overlap: %t", c.sync, syncs, c.maxSyncs, overlaps)
			}
		})
	}
}
