package partition

import (
	"errors"
	"io/fs"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/base/loglimit"
	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/keyround"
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
//     follows the original in the log, so its response cannot precede the original's commit.
//
// With dedup.scope=topic, the leader also asks the other partitions about the keys that it lacks
// (keyAsker), and they ask it (keyReplier).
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
	logKeys
	// uncharged is the sum over the unapplied batches; see maxUnchargedBytes.
	uncharged int

	// frame is the last applied entry if that is a keys frame, and frameIndex its index, or 0.
	frame      keyrules.KeysFrame
	frameIndex raftid.Index

	// queue holds the undecided submissions in call order. Their charges bound it.
	queue []*queued
	// working is set while a job for the queue runs.
	working      bool
	flush, merge runJob
	// overflow counts the keys applied since the index fell behind.
	overflow int

	// learner is nil unless this leader learns keys. learning is set while a job, a posted task or
	// a timer is to continue that work.
	learner  *keyLearner
	learning bool
	// learnedAt is the index of the last applied entry that has lowered the key floor, or 0.
	learnedAt raftid.Index
	// mirror follows keyrules.Settings.Mirror at the end of each turn, and mirroredAt is when this
	// replica last accepted a mirrored batch; see sinceClock.
	mirror     bool
	mirroredAt time.Time

	asker   *keyAsker
	replier keyReplier
	// meetings is shared by the two, because both queries and replies tell the terms of other
	// leaders.
	meetings keyround.Meetings

	conflictLog, spellingLog, failureLog, blockedLog loglimit.Limiter
}

// logKeys is what the log says about idempotency keys. keyAsker and keyReplier only read it.
type logKeys struct {
	// applied follows the committed entries, and is nil before the first settings entry. pending
	// adds this leader's proposals, and is valid only while the replica serves.
	applied, pending *keyrules.State
	// index holds the applied keys, and head those of this leader's unapplied batches.
	index    *keyindex.Index
	head     map[keyindex.Fingerprint]headRow
	headPeak int
}

type headRow struct {
	offset   batch.Offset
	checksum uint32
}

// useKeys creates the key state, unless it exists.
func (sm *stateMachine) useKeys() {
	if sm.keys != nil {
		return
	}

	k := &keyState{
		logKeys:     logKeys{index: sm.openKeyIndex()},
		blockedLog:  loglimit.Limiter{Interval: reportInterval},
		conflictLog: loglimit.Limiter{Interval: reportInterval},
		spellingLog: loglimit.Limiter{Interval: reportInterval},
		failureLog:  loglimit.Limiter{Interval: reportInterval},
	}
	leader := keyLeader{sm}
	k.asker = &keyAsker{leader: leader, host: sm.host, keys: &k.logKeys, meetings: &k.meetings}
	k.replier = keyReplier{leader: leader, host: sm.host, raft: sm.raft, keys: &k.logKeys, meetings: &k.meetings}
	sm.keys = k
}

// replaceAsker cancels all intents, and voids the responses that are still to come.
func (k *keyState) replaceAsker() {
	old := k.asker
	old.close()
	k.asker = &keyAsker{leader: old.leader, host: old.host, keys: old.keys, meetings: old.meetings}
}

func (sm *stateMachine) openKeyIndex() *keyindex.Index {
	return keyindex.Open(sm.raft.Log().Prefix().Keys(), sm.host.KeyBudget(), sm.settings.KeyIndex)
}

// appliedKeys and pendingKeys return nil if the log has never enabled keys.
func (sm *stateMachine) appliedKeys() *keyrules.State {
	if sm.keys == nil {
		return nil
	}
	return sm.keys.applied
}

func (sm *stateMachine) pendingKeys() *keyrules.State {
	if sm.keys == nil {
		return nil
	}
	return sm.keys.pending
}

// withChange applies a settings entry to s, which may be nil.
func withChange(s *keyrules.State, c keyrules.Change) *keyrules.State {
	if s == nil {
		s = keyrules.NewState()
	}
	s.Apply(c)
	return s
}

// resetPendingKeys forgets all proposals, as a new dedupe.PendingState does. The key of a lost
// proposal would otherwise suppress its own retry.
func (sm *stateMachine) resetPendingKeys() {
	if k := sm.keys; k != nil {
		k.pending = k.applied.Clone()
		k.head = nil
		k.headPeak = 0
		k.uncharged = 0
	}
}

// stopServingKeys drops what only a leader needs.
func (sm *stateMachine) stopServingKeys() {
	if sm.keys != nil {
		sm.rejectQueued(raftgroup.ErrNotLeader)
		sm.keys.replier.failAll(raftgroup.ErrNotLeader)
		sm.keys.meetings = keyround.Meetings{}
		sm.keys.learner = nil
		sm.resetPendingKeys()
		sm.keys.index.DropTags()
	}
}

// snapshotKeys counts the key state in the size of s, and has s written only after the keys before
// it.
func (sm *stateMachine) snapshotKeys(s *raftgroup.Snapshot) {
	s.Size += len(s.Sections[snapshot.KeyRunsTag])

	// A restart does not apply the keys frames before the snapshot again, so their keys must be in
	// durable key runs first.
	if sm.appliedKeys().Held() > 0 {
		s.KeysNeeded = sm.highWatermark
		s.Prepare = sm.keys.index.Seal(sm.highWatermark)
	} else if sm.keys != nil && sm.keys.index.Prepending() { // the runs have rows that must not count again
		s.Prepare = sm.keys.index.Flush
	}
}

// restoreKeys starts over from a snapshot's key state, which may be nil, and the manifest's runs.
func (sm *stateMachine) restoreKeys(applied *keyrules.State) {
	switch {
	case sm.keys != nil:
		sm.host.Background(sm.keys.index.Close())
		sm.keys.index = sm.openKeyIndex()
	case applied == nil:
		return
	}

	sm.useKeys()
	k := sm.keys
	k.applied = applied
	k.frame = keyrules.KeysFrame{}
	k.frameIndex = 0
	k.overflow = 0
	sm.resetPendingKeys()
}

// closeKeys returns the index's memory to the node. The loop must have ended.
func (sm *stateMachine) closeKeys() {
	if sm.keys != nil {
		sm.keys.index.Close() // the log's Close releases the files
	}
}

// keyStatus fills in the fields for idempotency keys.
func (sm *stateMachine) keyStatus(s *Status, now time.Time) {
	k := sm.keys
	s.KeysHeld = k.applied.Held()
	s.KeyScheme = k.applied.Scheme()
	s.KeyTotals = k.applied.Counts()
	s.keysRevision = k.applied.Revision()
	if k.applied.Learning() {
		s.KeysUnread = int64(max(k.applied.Floor()-sm.LogStart(), 0))
	}
	if s.Ready {
		s.KeyScheme = k.pending.Scheme()
	}
	s.KeyWindow = k.applied.EffectiveWindow(sm.settings.Keys, sm.logTime(now))
}

// KeyBytes returns the size of the key runs in bytes, or 0 if the log failed to open.
func (r *Replica) KeyBytes() int64 {
	if r.prefix == nil {
		return 0
	}
	return r.prefix.Manifest().KeyBytes()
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
func (sm *stateMachine) startDueRunJobs() {
	k := sm.keys
	if k == nil || sm.raft.Offline() != nil {
		return
	}

	index := k.index
	if k.overflow > 0 && !index.Behind() {
		k.overflow = 0
	}
	index.SetFloor(k.applied.Floor())
	sm.followPromotion()
	sm.continueLearning()

	if k.flush.mayStart(sm.raft.Now()) && index.FlushDue() {
		sm.startFlush()
	}
	if k.merge.mayStart(sm.raft.Now()) && index.MergeDue() {
		merge := func() error { return index.Merge(sm.host.KeyMergePause()) }
		sm.startRunJob(KeyMerge, &k.merge, mergeRetryDelay, merge)
	}
}

func (sm *stateMachine) startFlush() {
	sm.startRunJob(KeyFlush, &sm.keys.flush, flushRetryDelay, sm.keys.index.Flush)
}

func (sm *stateMachine) startRunJob(kind KeyJob, j *runJob, retryDelay time.Duration, job func() error) {
	j.running = true
	index := sm.keys.index

	sm.host.RunKeyJob(kind, func() {
		err := job()
		sm.loop.Post(func(now time.Time) {
			if index != sm.keys.index { // a snapshot has replaced it
				err = nil
			}
			*j = runJob{failed: err != nil, retryAt: now.Add(retryDelay)}
			sm.checkKeyJob(now, err)
			sm.decideQueued(now) // it may have waited for the flush
		})
	})
}

// checkKeyJob handles the error of a job on key runs.
func (sm *stateMachine) checkKeyJob(now time.Time, err error) {
	if err == nil || errors.Is(err, fs.ErrClosed) || errors.Is(err, prefix.ErrSuperseded) {
		return
	}

	// A replica with a corrupt run goes offline, because it could only guess which keys are new.
	if _, corrupt := errors.AsType[*seglog.CorruptionError](err); corrupt {
		sm.loop.FailCorrupt(err)
		return
	}

	sm.raft.ReportFileError(err)
	if suppressed, ok := sm.keys.failureLog.Allow(now); ok {
		sm.logger.Warn("failed to read or write key runs; will retry", "error", err, "suppressed", suppressed)
	}
}

// keysOverflow reports whether the replica must take no more batches until its flushes catch up.
func (sm *stateMachine) keysOverflow() bool {
	return sm.keys != nil && sm.keys.overflow > maxOverflowKeys
}
