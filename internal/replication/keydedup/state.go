package keydedup

import (
	"errors"
	"io/fs"
	"log/slog"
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

// All partitions share the empty heads and the buffers for rows, since no budget would cover a
// spare one in each partition.
var (
	spareHeads = sync.Pool{New: func() any { return map[keyindex.Fingerprint]headRow{} }}
	spareRows  = sync.Pool{New: func() any { return new([keptRows]keyindex.Row) }}
)

// logInterval is the minimum time between two log lines of one kind.
const logInterval = time.Minute

// The largest head and buffer that are reused.
const (
	keptHeadKeys = 1 << 15
	keptRows     = 1 << 11
)

// State is all that a replica keeps for idempotency keys. The loop goroutine owns it. A partition
// that has never had keys has a nil State, on which only the methods that say so may be called.
type State struct {
	partition Partition
	host      Node
	raft      *raftgroup.Core
	logger    *slog.Logger
	openIndex func() *keyindex.Index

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

// New returns the State after a snapshot. applied is nil if the log has not enabled keys by then.
func New(cfg Config, applied *keyrules.State) *State {
	k := &State{
		partition:   cfg.Partition,
		host:        cfg.Node,
		raft:        cfg.Raft,
		logger:      cfg.Logger,
		openIndex:   cfg.OpenIndex,
		logKeys:     logKeys{applied: applied, pending: applied.Clone(), index: cfg.OpenIndex()},
		blockedLog:  loglimit.Limiter{Interval: logInterval},
		conflictLog: loglimit.Limiter{Interval: logInterval},
		spellingLog: loglimit.Limiter{Interval: logInterval},
		failureLog:  loglimit.Limiter{Interval: logInterval},
	}
	k.asker = &keyAsker{leader: k, host: k.host, keys: &k.logKeys, meetings: &k.meetings}
	k.replier = keyReplier{leader: k, partition: k.partition, host: k.host, raft: k.raft, keys: &k.logKeys, meetings: &k.meetings}
	return k
}

// Restore starts over from an installed snapshot's key state, which may be nil, and the manifest's
// runs.
func (k *State) Restore(applied *keyrules.State) {
	k.host.Background(k.index.Close())
	k.index = k.openIndex()

	k.applied = applied
	k.frame = keyrules.KeysFrame{}
	k.frameIndex = 0
	k.overflow = 0
	k.ResetPending()
}

// Close returns the index's memory to the node. The loop must have ended. k may be nil.
func (k *State) Close() {
	if k != nil {
		k.index.Close() // the log's Close releases the files
	}
}

// Applied returns the state of the committed entries, or nil if they have never enabled keys. k may
// be nil.
func (k *State) Applied() *keyrules.State {
	if k == nil {
		return nil
	}
	return k.applied
}

// Pending is Applied with this leader's proposals.
func (k *State) Pending() *keyrules.State {
	if k == nil {
		return nil
	}
	return k.pending
}

// replaceAsker cancels all intents, and voids the responses that are still to come.
func (k *State) replaceAsker() {
	old := k.asker
	old.close()
	k.asker = &keyAsker{leader: old.leader, host: old.host, keys: old.keys, meetings: old.meetings}
}

// withChange applies a settings entry to s, which may be nil.
func withChange(s *keyrules.State, c keyrules.Change) *keyrules.State {
	if s == nil {
		s = keyrules.NewState()
	}
	s.Apply(c)
	return s
}

// ResetPending forgets all proposals, as a new dedupe.PendingState does. The key of a lost proposal
// would otherwise suppress its own retry. k may be nil.
func (k *State) ResetPending() {
	if k != nil {
		k.pending = k.applied.Clone()
		k.head = nil
		k.headPeak = 0
		k.uncharged = 0
	}
}

// StepDown drops what only a leader needs. k may be nil.
func (k *State) StepDown() {
	if k != nil {
		k.RejectQueued(raftgroup.ErrNotLeader)
		k.replier.failAll(raftgroup.ErrNotLeader)
		k.meetings = keyround.Meetings{}
		k.learner = nil
		k.ResetPending()
		k.index.DropTags()
	}
}

// Fail responds to all that waits in a replica that has gone offline. k may be nil.
func (k *State) Fail() {
	if k != nil {
		k.failQueued()
		k.replier.failAll(k.raft.OfflineError())
	}
}

// PrepareSnapshot counts the key state in the size of s, and has s written only after the keys
// before it. k may be nil.
func (k *State) PrepareSnapshot(s *raftgroup.Snapshot) {
	s.Size += len(s.Sections[snapshot.KeyRunsTag])

	// A restart does not apply the keys frames before the snapshot again, so their keys must be in
	// durable key runs first.
	if k.Applied().Held() > 0 {
		s.KeysNeeded = s.NextOffset
		s.Prepare = k.index.Seal(s.NextOffset)
	} else if k != nil && k.index.Prepending() { // the runs have rows that must not count again
		s.Prepare = k.index.Flush
	}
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

// StartDueJobs starts the jobs that are due. It must run at the end of each turn of a replica
// that is online.
func (k *State) StartDueJobs() {
	index := k.index
	if k.overflow > 0 && !index.Behind() {
		k.overflow = 0
	}
	index.SetFloor(k.applied.Floor())
	k.continueLearning()

	if k.flush.mayStart(k.raft.Now()) && index.FlushDue() {
		k.startFlush()
	}
	if k.merge.mayStart(k.raft.Now()) && index.MergeDue() {
		merge := func() error { return index.Merge(k.host.KeyMergePause()) }
		k.startRunJob(JobMerge, &k.merge, mergeRetryDelay, merge)
	}
}

func (k *State) startFlush() {
	k.startRunJob(JobFlush, &k.flush, flushRetryDelay, k.index.Flush)
}

func (k *State) startRunJob(kind Job, j *runJob, retryDelay time.Duration, job func() error) {
	j.running = true
	index := k.index

	k.host.RunKeyJob(kind, func() {
		err := job()
		k.partition.Post(func(now time.Time) {
			if index != k.index { // a snapshot has replaced it
				err = nil
			}
			*j = runJob{failed: err != nil, retryAt: now.Add(retryDelay)}
			k.checkKeyJob(now, err)
			k.DecideQueued(now) // it may have waited for the flush
		})
	})
}

// checkKeyJob handles the error of a job on key runs.
func (k *State) checkKeyJob(now time.Time, err error) {
	if err == nil || errors.Is(err, fs.ErrClosed) || errors.Is(err, prefix.ErrSuperseded) {
		return
	}

	// A replica with a corrupt run goes offline, because it could only guess which keys are new.
	if _, corrupt := errors.AsType[*seglog.CorruptionError](err); corrupt {
		k.partition.FailCorrupt(err)
		return
	}

	k.raft.ReportFileError(err)
	if suppressed, ok := k.failureLog.Allow(now); ok {
		k.logger.Warn("failed to read or write key runs; will retry", "error", err, "suppressed", suppressed)
	}
}

// Overflows reports whether the replica must take no more batches until its flushes catch up. k may
// be nil.
func (k *State) Overflows() bool { return k != nil && k.overflow > maxOverflowKeys }

// FilesFailing reports whether a leader with these key runs would reject new keys. k may be nil.
func (k *State) FilesFailing() bool {
	return k != nil && (k.flush.failed || k.merge.failed && k.index.Behind())
}
