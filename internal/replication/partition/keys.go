package partition

import (
	"errors"
	"io/fs"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/base/loglimit"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/keyindex"
	"github.com/oncemq/oncemq/internal/storage/prefix"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
)

// Sequences recognize a retry only from the same producer instance. An idempotency key also
// recognizes a record that an application sends again after its own restart. A partition can have
// more keys than fit in memory, so their fingerprints pass through three places: the leader's head
// while their batch is unapplied, a memtable on every replica after the commit, and a key run once
// a job has written that memtable. Clock entries and evictions later raise the key floor past them,
// and a merge deletes them.
//
// Only the leader looks keys up, and only for a batch that the sequence rule would append. It drops
// a record if an earlier record of its log, at or above the key floor, has the same fingerprint
// (keydecide.go). Suppose that key A is stored:
//
//   - A batch with A and B is rewritten without A, and proposed behind a keys frame that lists B.
//     Every replica takes B from that frame, if the batch is the next entry (keyapply.go).
//   - A batch with only A becomes a duplicates frame, which advances the producer's sequence. It
//     follows the original in the log, so invariants 3 and 6 cover its response.
//
// With dedup.scope=topic, the leader also asks the other partitions about the keys that it lacks
// (keyask.go), and they ask it (keyreply.go).
//
// The key state depends on the log alone. The head is discarded together with the pending state, a
// snapshot is written only after durable runs hold the keys before it, and a replica that finds a
// corrupt run goes offline. While flushes are behind, a leader holds its queue, or rejects new keys
// if they fail. A follower refuses batches after maxOverflowKeys more.

// All partitions share the empty heads and the buffers for rows, since no budget would cover a
// spare one in each partition.
var (
	spareHeads = sync.Pool{New: func() any { return map[keyindex.Fingerprint]headRow{} }}
	spareRows  = sync.Pool{New: func() any { return new([keptRows]keyindex.Row) }}
)

// The largest head and buffer that are reused.
const (
	keptHeadKeys = 1 << 15
	keptRows     = 1 << 11
)

// keyState is all that a partition keeps for idempotency keys. The loop goroutine owns it.
type keyState struct {
	// applied follows the committed entries, and is nil before the first settings entry. pending
	// adds this leader's proposals, and is valid only while the replica serves.
	applied, pending *keyrules.State
	// index holds the applied keys, and head those of this leader's unapplied batches.
	index    *keyindex.Index
	head     map[keyindex.Fingerprint]headRow
	headPeak int
	// uncharged is the sum over the unapplied batches; see maxUnchargedBytes.
	uncharged int

	// frame is the last applied entry if that is a keys frame, and frameIndex its index, or 0.
	frame      keyrules.KeysFrame
	frameIndex seglog.Index

	// queue holds the undecided submissions in call order. Their charges bound it.
	queue []*queued
	// working is set while a job for the queue runs.
	working      bool
	flush, merge runJob
	// overflow counts the keys applied since the index fell behind.
	overflow int

	asking   *asking
	replying replying

	conflictLog, spellingLog, failureLog, askLog loglimit.Limiter
}

type headRow struct {
	offset   batch.Offset
	checksum uint32
}

// useKeys creates the key state, unless it exists.
func (p *stateMachine) useKeys() {
	if p.keys == nil {
		p.keys = &keyState{
			index:       p.openKeyIndex(),
			asking:      new(asking),
			askLog:      loglimit.Limiter{Interval: reportInterval},
			conflictLog: loglimit.Limiter{Interval: reportInterval},
			spellingLog: loglimit.Limiter{Interval: reportInterval},
			failureLog:  loglimit.Limiter{Interval: reportInterval},
		}
	}
}

func (p *stateMachine) openKeyIndex() *keyindex.Index {
	return keyindex.Open(p.raft.Log().Prefix().Keys(), p.host.KeyBudget(), p.settings.KeyIndex)
}

// appliedKeys and pendingKeys return nil if the log has never enabled keys.
func (p *stateMachine) appliedKeys() *keyrules.State {
	if p.keys == nil {
		return nil
	}
	return p.keys.applied
}

func (p *stateMachine) pendingKeys() *keyrules.State {
	if p.keys == nil {
		return nil
	}
	return p.keys.pending
}

// changed applies a settings entry to s, which may be nil.
func changed(s *keyrules.State, c keyrules.Change) *keyrules.State {
	if s == nil {
		s = keyrules.NewState()
	}
	s.Apply(c)
	return s
}

// resetPendingKeys forgets all proposals, as a new dedupe.PendingState does. The key of a lost
// proposal would otherwise suppress its own retry.
func (p *stateMachine) resetPendingKeys() {
	if k := p.keys; k != nil {
		k.pending, k.head, k.headPeak, k.uncharged = k.applied.Clone(), nil, 0, 0
	}
}

// stopServingKeys drops what only a leader needs.
func (p *stateMachine) stopServingKeys() {
	if p.keys != nil {
		p.rejectQueued(raftgroup.ErrNotLeader)
		p.keys.replying.failInquiries(raftgroup.ErrNotLeader)
		p.resetPendingKeys()
		p.keys.index.DropTags()
	}
}

// snapshotKeys counts the key state in the size of s, and has s written only after the keys before
// it.
func (p *stateMachine) snapshotKeys(s *raftgroup.Snapshot) {
	s.Size += len(s.Sections[snapshot.KeyRunsTag])
	if p.appliedKeys().Held() > 0 {
		s.KeysNeeded, s.Prepare = p.highWatermark, p.keys.index.Seal(p.highWatermark)
	}
}

// restoreKeys starts over from a snapshot's key state, which may be nil, and the manifest's runs.
func (p *stateMachine) restoreKeys(applied *keyrules.State) {
	switch {
	case p.keys != nil:
		p.host.Background(p.keys.index.Close())
		p.keys.index = p.openKeyIndex()
	case applied == nil:
		return
	}
	p.useKeys()
	k := p.keys
	k.applied, k.frame, k.frameIndex, k.overflow = applied, keyrules.KeysFrame{}, 0, 0
	p.resetPendingKeys()
}

// closeKeys returns the index's memory to the node. The loop must have ended.
func (p *stateMachine) closeKeys() {
	if p.keys != nil {
		p.keys.index.Close() // the log's Close releases the files
	}
}

// keyStatus fills in the fields for idempotency keys.
func (p *stateMachine) keyStatus(s *Status, now time.Time) {
	k := p.keys
	s.KeysHeld, s.KeyScheme, s.KeyTotals = k.applied.Held(), k.applied.Scheme(), k.applied.Counts()
	if s.Ready {
		s.KeyScheme = k.pending.Scheme()
	}
	s.KeyWindow = k.applied.EffectiveWindow(p.logTime(now))
}

// KeyBytes returns the size of the key runs in bytes, or 0 if the log failed to open.
func (p *Replica) KeyBytes() int64 {
	if p.prefix == nil {
		return 0
	}
	return p.prefix.Manifest().KeyBytes()
}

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
