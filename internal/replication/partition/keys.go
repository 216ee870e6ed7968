package partition

import (
	"errors"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/keydedup"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/replication/txnstate"
	"github.com/oncemq/oncemq/internal/storage/keyindex"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// Package keydedup runs the idempotency keys. This file is the only way from there back to the
// state machine. keyentries.go applies their entries, and keyrequests.go has the Replica's methods
// for them.

// useKeys creates the key state, unless it exists.
func (sm *stateMachine) useKeys() {
	if sm.keys == nil {
		sm.restoreKeys(nil)
	}
}

// restoreKeys starts over from a snapshot's key state, which may be nil.
func (sm *stateMachine) restoreKeys(applied *keyrules.State) {
	if sm.keys != nil {
		sm.keys.Restore(applied)
		return
	}

	sm.keys = keydedup.New(keydedup.Config{
		Partition: keyPartition{sm},
		Node:      sm.host,
		Raft:      sm.raft,
		Logger:    sm.logger,
		OpenIndex: func() *keyindex.Index {
			return keyindex.Open(sm.raft.Log().Prefix().Keys(), sm.host.KeyBudget(), sm.settings.KeyIndex)
		},
	}, applied)
}

// keyBatch returns what the keys need to know of an undecided submission.
func (s *Submission) keyBatch() keydedup.Batch {
	return keydedup.Batch{
		Submission:     s,
		Data:           s.Batch,
		Header:         s.Header,
		Identity:       s.identity(),
		Keys:           s.Keys,
		Source:         s.KeySource,
		KnownConflicts: s.KnownConflicts,
		Probes:         s.Probes,
		Invalid:        s.Invalid,
		Mirrored:       s.Mirror != nil,
		Unacknowledged: s.Acks == 0,
		Reused:         s.reused != nil,
	}
}

func submissionOf(b *keydedup.Batch) *Submission { return b.Submission.(*Submission) }

// keyPartition implements keydedup.Partition.
type keyPartition struct{ sm *stateMachine }

func (p keyPartition) LogTime(now time.Time) int64            { return p.sm.logTime(now) }
func (p keyPartition) HasMinISR() bool                        { return p.sm.checkMinISR(p.sm.raft.Now(), -1) == nil }
func (p keyPartition) Propose()                               { p.sm.proposeStaged() }
func (p keyPartition) Post(task func(now time.Time))          { p.sm.loop.Post(task) }
func (p keyPartition) NoteRejection(now time.Time, err error) { p.sm.noteRejection(now, err) }
func (p keyPartition) FailCorrupt(err error)                  { p.sm.loop.FailCorrupt(err) }
func (p keyPartition) Canceled(b *keydedup.Batch) bool        { return submissionOf(b).canceled.Load() }
func (p keyPartition) EndCanceled()                           { p.sm.endCanceled() }
func (p keyPartition) ExpectRetry(b *keydedup.Batch)          { p.sm.expectRetry(b.Header.Identity()) }

func (p keyPartition) Settings() (keyrules.Settings, uint64) {
	return p.sm.settings.Keys, p.sm.settings.KeysRevision
}

func (p keyPartition) Position() keydedup.Position {
	sm := p.sm
	return keydedup.Position{
		LogStart:         sm.LogStart(),
		LastStable:       sm.lastStable(),
		HighWatermark:    sm.highWatermark,
		Next:             sm.next,
		CompactionTarget: sm.compaction.Target,
		Clock:            sm.pending.Clock(),
	}
}

// Stored takes the log's state from the loop, because the published status may be a turn behind.
func (p keyPartition) Stored() keydedup.StoredLog {
	return storedLog{replica: p.sm.replica, end: p.sm.highWatermark, aborted: p.sm.txns.applied.Aborted()}
}

func (p keyPartition) StageChange(c keyrules.Change, evicted *int64) {
	p.sm.stageCommand(keySettingsCommand{change: c, evicted: evicted})
}

func (p keyPartition) StageClock(now time.Time, force bool) {
	interval := p.sm.settings.clockInterval()
	if force {
		interval = 0
	}
	p.sm.stageClock(now, interval)
}

func (p keyPartition) CheckNew(now, arrived time.Time, b *keydedup.Batch, stale bool) (dedupe.Decision, bool) {
	return p.sm.respondUnlessNew(now, arrived, submissionOf(b), stale)
}

func (p keyPartition) CheckMirrored(now time.Time, b *keydedup.Batch, stale bool) bool {
	s := submissionOf(b)
	if err := p.sm.checkMirrored(now, s, stale); err != nil {
		p.sm.reject(s, Ack{Err: err})
		return false
	}
	p.sm.mirrorClock.lastBatch = now
	return true
}

func (p keyPartition) AwaitsComparison(b *keydedup.Batch) bool {
	return p.sm.retryComparisons.has(b.Identity.ID)
}

func (p keyPartition) AdmitProducer(now time.Time, b *keydedup.Batch, d dedupe.Decision) bool {
	return p.sm.ensureProducer(now, submissionOf(b), d)
}

func (p keyPartition) RejectRetriable(b *keydedup.Batch, reason error) {
	p.sm.rejectRetriable(submissionOf(b), reason)
}

func (p keyPartition) RejectInvalid(now time.Time, b *keydedup.Batch, d dedupe.Decision, reason error) {
	if b.Mirrored { // a copier has no sequences that an error could make it give up
		p.sm.reject(submissionOf(b), Ack{Err: reason})
		return
	}
	p.sm.rejectInvalid(now, submissionOf(b), d, reason)
}

func (p keyPartition) RefuseReused(now time.Time, b *keydedup.Batch) {
	s := submissionOf(b)
	p.sm.refuseReused(now, s, *s.reused)
}

func (p keyPartition) StagePlain(now time.Time, b *keydedup.Batch, d dedupe.Decision) {
	p.sm.stageBatch(now, submissionOf(b), d)
}

func (p keyPartition) Stage(now time.Time, b *keydedup.Batch, d dedupe.Decision, a keydedup.Accepted) {
	sm := p.sm
	s := submissionOf(b)
	if s.reused != nil {
		sm.logReuse(now, s, *s.reused, ReuseDecidedByKeys)
	}
	sm.stageRules(b.Identity)

	var f inFlight
	data := a.Data
	if data == nil {
		// A batch with only duplicates takes no offsets, but still needs an entry. That advances the
		// producer's sequence, and makes the response wait behind the originals.
		data = a.DuplicatesEntry(b.Identity)
		sm.staged = append(sm.staged, s)
		f = inFlight{
			base:     sm.next,
			next:     sm.next,
			id:       b.Identity,
			response: responseTo(s, Ack{Base: a.Proposal.Response, Decision: d}),
			held:     takeCharge(s),
		}
	} else {
		// The replicas take the keys from a frame directly before the batch. The frame is built after
		// the batch has its offset, and staged before it.
		f = sm.assignOffsets(now, s, data, d)
		if a.Proposal != nil {
			sm.addToProposal(a.KeysEntry(), inFlight{base: sm.next, next: sm.next, keysFrame: true})
		}
	}

	f.keyed = a.Proposal
	ack := &f.response.ack
	ack.Duplicates = a.Duplicates
	ack.Conflicts = a.Conflicts
	ack.Originals = a.Originals
	ack.Outcomes = a.Outcomes
	ack.RejectsConflicts = a.RejectsConflicts
	sm.addToProposal(data, f)
}

// storedLog implements keydedup.StoredLog.
type storedLog StableLog

func (l storedLog) Read(dst []byte, from, next batch.Offset, maxBytes int) ([]byte, txnstate.Ranges, error) {
	// The compacted prefix has no aborted batches, and the frames that describe it may be gone.
	cleanPoint := l.replica.prefix.Manifest().CleanPoint

	// A read ends before the batch that contains its limit, and next may be inside one.
	batches, err := l.replica.readStored(dst, from, l.end, maxBytes, true)
	if err != nil || len(batches) == 0 {
		return nil, nil, storedLogError(err)
	}

	aborted, err := StableLog(l).abortedBetween(max(from, cleanPoint), min(nextOffset(batches), next))
	if err != nil {
		return nil, nil, l.ReadError(from, err)
	}
	return batches, aborted, nil
}

func (l storedLog) ReadError(from batch.Offset, err error) error {
	return storedLogError(l.replica.readError(from, err))
}

func storedLogError(err error) error {
	if errors.Is(err, ErrOutOfRange) {
		return seglog.ErrOutOfRange
	}
	return err
}
