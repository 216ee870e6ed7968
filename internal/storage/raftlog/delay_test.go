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
