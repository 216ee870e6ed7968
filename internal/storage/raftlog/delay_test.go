package raftlog

import (
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
)

// beforeSync is an errfs.Injector that calls a function before each sync.
type beforeSync func()

func (f beforeSync) Inject(op errfs.Op) error {
	if op.Kind == errfs.OpSyncData || op.Kind == errfs.OpSyncDir {
		f()
	}
	return nil
}

func (beforeSync) String() string { return "before sync" }

// Replicas compare their delays, and do not roll at the same time. So the many syncs of a flush that
// rolls must not make its disk look slower than an equal one that only appends.
func TestRollsDoNotAddUpToDiskDelay(t *testing.T) {
	const syncTicks = 4
	mem := newStateFS(t)
	state := createState(t, mem)
	f := NewFlushers(0, state, fatalIn(t))
	var w *Writer
	var worst Delay
	l := newLog(t, errfs.Wrap(mem, beforeSync(func() {
		if w == nil {
			return
		}
		for range syncTicks {
			f.Tick()
		}
		d := w.Delay()
		worst = Delay{Waited: max(worst.Waited, d.Waited), Blocked: max(worst.Blocked, d.Blocked)}
	})), state, 1)
	w = f.NewWriter(l, sink{func([]*pb.Message) {}, func(err error) { t.Error(err) }})
	w.Submit(storageAppend(0, 0, 0, entry(2, 1, nil)))
	w.Roll()
	w.Submit(storageAppend(0, 0, 0, entry(3, 1, nil)))
	w.Roll()
	w.Submit(storageAppend(0, 0, 0, entry(4, 1, nil)))
	for f.Step() {
	}
	if worst.Waited < 8*syncTicks || worst.Blocked < syncTicks || worst.Blocked > 3*syncTicks {
		t.Errorf("longest delay = %+v, want a wait of at least 8 syncs of %d ticks, and 1 to 3 blamed on the disk", worst, syncTicks)
	}
}

// A flush that has joined the WAL waits for a flusher again, behind the flushes of other groups. That
// must not make its disk look slower than an equal one with a shorter queue.
func TestWaitForFrameIsNoDiskDelay(t *testing.T) {
	const groups, syncTicks = 40, 4
	for name, tc := range map[string]struct {
		walBytes int64
		size     int // of the flushes of all groups but the first
		bypasses bool
	}{
		"frame behind large flushes": {1 << 20, 3000, false},
		"full WAL":                   {16 << 10, 1500, true},
	} {
		t.Run(name, func(t *testing.T) {
			n := startedWALNode(t, groups, tc.walBytes)
			before := n.flushers.WALStats()
			var worst Delay
			n.inject = on(errfs.OpSyncData, "", func() error {
				for range syncTicks {
					n.flushers.Tick()
				}
				for _, g := range n.groups {
					d := g.w.Delay()
					worst = Delay{Waited: max(worst.Waited, d.Waited), Blocked: max(worst.Blocked, d.Blocked)}
				}
				return nil
			})
			n.groups[0].add(100)
			for _, g := range n.groups[1:] {
				g.add(tc.size)
			}
			n.settle()
			if stats := n.flushers.WALStats(); stats.Frames == before.Frames || stats.Bypassed > before.Bypassed != tc.bypasses {
				t.Fatalf("WAL statistics went from %+v to %+v, want a frame, and bypasses: %t", before, stats, tc.bypasses)
			}
			if worst.Waited < groups/2*syncTicks || worst.Blocked < syncTicks || worst.Blocked > 3*syncTicks {
				t.Errorf("longest delay = %+v, want a wait of at least %d syncs of %d ticks, and 1 to 3 blamed on the disk", worst, groups/2, syncTicks)
			}
		})
	}
}

// A hung frame also blocks the flushes that wait for the next one, even while others succeed.
func TestHungFrameIsDiskDelay(t *testing.T) {
	const hungTicks = 20
	n := startedWALNode(t, 3, 1<<20)
	var blocked [3]Ticks
	n.inject = on(errfs.OpSyncData, walDir, func() error {
		n.inject = healthy
		n.groups[1].add(100)
		for range hungTicks {
			n.flushers.Tick()
			n.groups[2].add(3000)
			for n.flushers.Step() {
			}
		}
		for i, g := range n.groups {
			blocked[i] = g.w.Delay().Blocked
		}
		return nil
	})
	n.groups[0].add(100)
	n.settle()
	if want := [3]Ticks{hungTicks, hungTicks, 0}; blocked != want {
		t.Errorf("ticks blocked in the frame, behind it and beside it = %v, want %v", blocked, want)
	}
}
