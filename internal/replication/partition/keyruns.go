package partition

import (
	"errors"
	"io/fs"
	"time"

	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/storage/prefix"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// This file starts the jobs that write and merge key runs.

const (
	// A failed job is repeated in the first turn after this time.
	flushRetryDelay = time.Second
	mergeRetryDelay = time.Minute
	// maxOverflowKeys is how many keys a replica applies while its flushes are behind before it
	// counts as having a full disk. A leader stops earlier, but a follower must apply what is
	// committed, and can only refuse further batches.
	maxOverflowKeys = 4 * keyrules.MaxKeysPerBatch
)

// runJob is the state of the flushes or of the merges.
type runJob struct {
	running bool
	failed  bool // the last one; the next may start at retryAt
	retryAt time.Time
}

func (j *runJob) mayStart(now time.Time) bool {
	return !j.running && (!j.failed || !now.Before(j.retryAt))
}

// startDueRunJobs starts the jobs that are due. It runs at the end of each turn.
func (p *stateMachine) startDueRunJobs() {
	k := p.keys
	if k == nil || p.raft.Offline() != nil {
		return
	}
	index := k.index
	if k.overflow > 0 && !index.Behind() {
		k.overflow = 0
	}
	index.SetFloor(k.applied.Floor())
	if k.flush.mayStart(p.raft.Now()) && index.FlushDue() {
		p.startFlush()
	}
	if k.merge.mayStart(p.raft.Now()) && index.MergeDue() {
		p.startRunJob(KeyMerge, &k.merge, mergeRetryDelay, func() error { return index.Merge(p.host.KeyMergePause()) })
	}
}

func (p *stateMachine) startFlush() {
	p.startRunJob(KeyFlush, &p.keys.flush, flushRetryDelay, p.keys.index.Flush)
}

func (p *stateMachine) startRunJob(kind KeyJob, j *runJob, retryDelay time.Duration, job func() error) {
	j.running = true
	index := p.keys.index
	p.host.RunKeyJob(kind, func() {
		err := job()
		p.loop.Post(func(now time.Time) {
			if index != p.keys.index { // a snapshot has replaced it
				err = nil
			}
			*j = runJob{failed: err != nil, retryAt: now.Add(retryDelay)}
			p.checkKeyJob(now, err)
			p.decideQueued(now) // it may have waited for the flush
		})
	})
}

// checkKeyJob handles the error of a job on key runs. A replica with a corrupt run goes offline:
// it could only guess which keys are new.
func (p *stateMachine) checkKeyJob(now time.Time, err error) {
	if err == nil || errors.Is(err, fs.ErrClosed) || errors.Is(err, prefix.ErrSuperseded) {
		return
	}
	if _, corrupt := errors.AsType[*seglog.CorruptionError](err); corrupt {
		p.loop.FailCorrupt(err)
		return
	}
	p.raft.ReportFileError(err)
	if suppressed, ok := p.keys.failureLog.Allow(now); ok {
		p.logger.Warn("failed to read or write key runs; will retry", "error", err, "suppressed", suppressed)
	}
}

// keysOverflow reports whether the replica must take no more batches until its flushes catch up.
func (p *stateMachine) keysOverflow() bool { return p.keys != nil && p.keys.overflow > maxOverflowKeys }
