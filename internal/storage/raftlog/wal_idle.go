package raftlog

import (
	"errors"
	"time"

	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/wal"
)

// idleInterval is how often the WAL looks for Raft groups that had no record since the last time.
const idleInterval = 500 * time.Millisecond

// idleJob protects the newest records against corruption of the WAL once no more follow. It writes
// the buffers of idle Raft groups to their segments, so that the WAL does not hold the only copy
// until the next checkpoint. It also syncs the marks that prove the WAL's end after a power loss.
type idleJob struct{}

// scheduleIdleJob queues an idleJob after idleInterval, unless one is due. The caller must hold f.mu.
func (f *Flushers) scheduleIdleJob() {
	if a := f.wal; !a.idleDue && !f.stepped {
		a.idleDue = true
		time.AfterFunc(idleInterval, f.QueueIdleWork) //nolint:forbidigo // only delays a write
	}
}

// QueueIdleWork queues the work for the Raft groups that had no WAL record since the previous call.
// A timer calls it, except for Flushers without goroutines.
func (f *Flushers) QueueIdleWork() {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.wal != nil && !f.closed {
		f.waiting = append(f.waiting, idleJob{})
		f.work.Signal()
	}
}

func (idleJob) execute(f *Flushers) {
	a := f.wal
	f.mu.Lock()
	var idle []*seglog.Log
	for e := a.unsynced.Front(); e != nil; e = e.Next() {
		if w := e.Value.(*Writer); w.wal.buffer > 0 && w.wal.last < a.idleBefore {
			idle = append(idle, w.log.segments)
		}
	}
	allIdle := a.ring.Next() == a.idleBefore && !a.writing
	a.idleBefore = a.ring.Next()
	a.idleJobs++
	syncs := allIdle || a.idleJobs%int(proofSyncInterval/idleInterval) == 0
	f.mu.Unlock()

	var err error
	for _, segments := range idle {
		err = errors.Join(err, segments.WriteBuffer())
	}
	if syncs {
		_ = wal.SyncEnd(f.state.FS(), f.state.Dir()) // an older mark is still true
		f.state.PersistSyncMark()                    // the record of the layout may be the last
	}

	f.mu.Lock()
	a.failed = a.failed || err != nil
	a.idleDue = false
	if !allIdle || a.ring.Next() > a.idleBefore {
		f.scheduleIdleJob()
	}
	f.mu.Unlock()
	if err != nil {
		f.events.Fatal(err)
	}
}
