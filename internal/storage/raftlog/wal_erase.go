package raftlog

import "github.com/oncemq/oncemq/internal/storage/wal"

// EraseWAL has all frames so far overwritten with zeros, one file at a time, as checkpoints make
// them obsolete. A file without frames is not written. It does not block.
func (f *Flushers) EraseWAL() {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.wal != nil {
		f.wal.ring.RequestErase()
		f.advanceWAL()
	}
}

// walEraseJob overwrites a file that wal.Ring.BeginErase has returned. A failure endangers no frame,
// and the next EraseWAL tries again.
type walEraseJob struct {
	file  int
	bytes int64
}

func (j walEraseJob) execute(f *Flushers) {
	err := wal.Erase(f.state.FS(), f.state.Dir(), j.file, j.bytes)
	if err != nil {
		f.wal.warn(err)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.wal.ring.EndErase(err == nil)
	if err == nil {
		f.wal.stats.Erased++
	}
	f.advanceWAL()
}
