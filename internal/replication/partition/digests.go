package partition

import (
	"cmp"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/base/loglimit"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/keydedup"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// A producer's window can outlast its batches: retention, DeleteRecords and compaction remove
// records while the producer is idle. A batch with their sequences could then not be compared with
// its original, and would be acknowledged although it has other records.
//
// So before a leader proposes a higher log start offset or compaction target, a job reads the
// batches below it that are still in a window. The leader proposes their digests first, and every
// replica keeps those in its producer state. A new batch costs nothing for this, and most batches
// leave their window long before they are removed.

// maxDigestsOnFullDisk is the most digests that a deletion waits for on a full disk (42 KiB). More
// could use up the reserve that the deletion itself needs, so the leader then keeps none.
const maxDigestsOnFullDisk = 1024

// lostDigest is kept for an original that could not be read. It matches no settings, and so proves
// nothing. Without it, one corrupt batch would stop all deletion.
var lostDigest = dedupe.Digest{15: 1}

// digestJob is a leader's state for the job that computes digests.
type digestJob struct {
	running bool // a KeyDigest job
	// retention and compaction are the checks that wait for the job, or nil. They run again when it
	// has ended, because the settings may have changed meanwhile.
	retention  *retentionCheck
	compaction *compactionCheck
	// covered is set while those checks run, to the offset below which the job has left out no batch.
	// Batches of duplicates take no offsets, so new ones could otherwise delay a deletion forever.
	covered batch.Offset
	log     loglimit.Limiter
}

// awaitDigests reports whether the removal of the records below an offset must wait, and then makes
// sure that the job runs. The caller must be a leader that is ready.
func (sm *stateMachine) awaitDigests(below batch.Offset) bool {
	if max(sm.host.Rules(), sm.pending.Rules()) < dedupe.Rules4 || below <= sm.digestJob.covered {
		return false
	}

	missing := sm.pending.WithoutDigest(below, dedupe.MaxDigestsPerEntry)
	if len(missing) == 0 {
		return false
	}
	if len(missing) > maxDigestsOnFullDisk && (sm.host.DiskFull() || sm.raft.MajorityFull()) {
		sm.logLostDigests(sm.raft.Now(), ErrDiskFull)
		return false
	}

	if !sm.digestJob.running {
		sm.startDigestJob(below, missing)
	}
	return true
}

// startDigestJob starts the job for the batches in missing, which lie below an offset.
func (sm *stateMachine) startDigestJob(below batch.Offset, missing []batch.Identity) {
	decisions := make([]dedupe.Decision, len(missing))
	for i, id := range missing {
		decisions[i] = sm.table.Decide(id)
	}
	if len(missing) == dedupe.MaxDigestsPerEntry { // there may be more
		below = 0
	}

	sm.digestJob.running = true
	r, term, keys := sm.replica, sm.raft.Term(), sm.settings.Keys
	sm.host.RunKeyJob(keydedup.JobDigest, func() {
		list := make([]dedupe.BatchDigest, len(missing))
		var failure error
		for i, id := range missing {
			digest, err := r.digestOriginal(id, decisions[i], keys)
			list[i] = dedupe.BatchDigest{Identity: id, Last: decisions[i].Last, Digest: cmp.Or(dedupe.Digest(digest), lostDigest)}
			failure = cmp.Or(failure, err)
		}

		r.loop.Post(func(now time.Time) {
			sm.digestJob.running = false
			sm.raft.SetNow(now)

			// The reads of a replica that has stopped leading may have failed for that reason alone.
			if sm.raft.CheckReady() == nil && sm.raft.Term() == term {
				sm.logLostDigests(now, failure)
				sm.proposeDigests(list)
				sm.digestJob.covered = below
			}
			sm.resumeRemovals(now)
		})
	})
}

// proposeDigests proposes the digests of the batches that have not left their windows meanwhile.
func (sm *stateMachine) proposeDigests(list []dedupe.BatchDigest) {
	list = slices.DeleteFunc(list, func(b dedupe.BatchDigest) bool {
		_, inWindow := sm.pending.Digest(b.Identity, b.Last)
		return !inWindow
	})
	if len(list) == 0 {
		return
	}

	sm.stageRules(batch.Identity{ID: -1})
	sm.stageCommand(digestsCommand{list})
	sm.proposeStaged()
}

// resumeRemovals repeats the decisions that have waited for the job. They start the next job if
// further digests are missing.
func (sm *stateMachine) resumeRemovals(now time.Time) {
	j := &sm.digestJob
	retention, compaction := j.retention, j.compaction
	j.retention, j.compaction = nil, nil

	if retention != nil {
		sm.checkRetention(now, *retention)
	}
	if len(sm.deletions) > 0 {
		sm.proposeLogStart(0, reasonDeleteRecords)
	}
	if compaction != nil {
		sm.checkCompaction(now, *compaction)
	}
	j.covered = 0
}

// logLostDigests logs why records are removed without their digests, unless err is nil.
func (sm *stateMachine) logLostDigests(now time.Time, err error) {
	if err == nil {
		return
	}

	sm.digestJob.log.Interval = reportInterval
	if suppressed, ok := sm.digestJob.log.Allow(now); ok {
		sm.logger.Warn("failed to keep the digests of batches before their removal; their retries cannot be compared",
			"error", err, "suppressed", suppressed)
	}
}

// digestsCommand adds the digests of batches to their producers' windows.
type digestsCommand struct{ list []dedupe.BatchDigest }

func decodeDigests(payload []byte) (command, error) {
	list, err := dedupe.ParseDigests(payload)
	return digestsCommand{list}, err
}

func (digestsCommand) kind() seglog.Kind { return seglog.KindDigests }

func (c digestsCommand) appendTo(dst []byte) []byte { return dedupe.AppendDigests(dst, c.list) }

func (c digestsCommand) addToPending(sm *stateMachine) { sm.pending.KeepDigests(c.list) }

func (c digestsCommand) apply(sm *stateMachine, _ time.Time) error {
	sm.table.KeepDigests(c.list)
	return nil
}

func (c digestsCommand) applied(sm *stateMachine, leads bool) {
	if leads {
		sm.pending.DigestsApplied(c.list)
	}
}

// withdrawn gives up the removals that wait, so that they do not repeat the job for as long as Raft
// drops proposals. The next retention or compaction check starts again.
func (digestsCommand) withdrawn(sm *stateMachine, reason error) {
	sm.digestJob.retention, sm.digestJob.compaction = nil, nil
	sm.failDeletions(reason)
}
