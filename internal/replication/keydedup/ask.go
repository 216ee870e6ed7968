package keydedup

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/replication/keyround"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/storage/keyindex"
)

// This file gets two things from other partitions for the first batch of the queue: their replies
// that its new keys are free, and the commit of its conflicts in __dedup_conflicts. Package
// keyround and docs/design/keys.md explain rounds, intents and meetings.
//
// The batch that starts a round passes through decideKeyed at least twice. Without a round,
// checkKeysFree returns stepAsk and startRound sends the queries. After the last reply the decision
// starts over, and now finds the results in the round. The asking leader needs no confirmation,
// because a deposed one cannot commit the batch.
//
// The later batches wait too, so a partition that fails must not cost each batch a timeout. It
// is probed from its first failure until it replies. After keyround.Timeout it is unavailable, and
// the batches that need it are rejected at once.

const (
	// The pause before a batch's next attempt doubles from firstBackoff up to probeInterval.
	firstBackoff  = time.Millisecond
	probeInterval = 50 * time.Millisecond
)

// askingLeader is what a keyAsker needs from its own partition.
type askingLeader interface {
	term() batch.Term
	highWatermark() batch.Offset
	// post runs task on the loop goroutine. It may be called on any goroutine.
	post(task func(now time.Time))
	// DecideQueued goes on with the queue, unless the keyAsker is still waiting.
	DecideQueued(now time.Time)
	// rejectBlocked gives a retriable error to a batch that cannot wait for another partition.
	rejectBlocked(now time.Time, b *Batch, reason error)
}

// keyAsker makes a leader's calls to other partitions. The loop goroutine owns it. It is closed and
// replaced whenever the queue is rejected or the settings change, which cancels all intents.
type keyAsker struct {
	leader   askingLeader
	host     TopicHost
	keys     *logKeys
	meetings *keyround.Meetings

	// closed voids the responses that are still to come.
	closed bool
	// round, if not nil, has the intents of the batches at the front of the queue.
	round *keyround.Round
	// waiting is set while the queue waits for a response, or for the end of a pause.
	waiting bool
	// failing has the other partitions of the topic that are being probed, and conflictPartition is
	// the same for the partition that takes the conflicts.
	failing           map[int32]failure
	conflictPartition failure
	// conflictWrites is the period in which writes have failed. Only a successful write ends it,
	// because probes can pass while writes fail.
	conflictWrites failure
	// gaveUp is when giveUp last rejected a batch.
	gaveUp time.Time
}

// attempts is what a queued batch has asked of other partitions.
type attempts struct {
	began   time.Time
	backoff time.Duration
	round   *keyround.Round // the latest one with its keys
	// conflictsWritten has the ascending offset deltas of the conflicts that are committed.
	conflictsWritten []int32
	// conflictsErr is the result of the latest write of conflicts, until it is handled.
	conflictsErr error
	// probeCharged means that Batch.Probes has been charged for a conflict.
	probeCharged bool
}

func (t *attempts) begin(now time.Time) {
	if t.began.IsZero() {
		t.began = now
	}
}

// failure is a period without success. The zero value stands for none.
type failure struct{ since time.Time }

// orFrom returns f, or a failure that starts at t if there is none.
func (f failure) orFrom(t time.Time) failure { return cmp.Or(f, failure{t}) }

func (f failure) exists() bool { return !f.since.IsZero() }

// overdue reports whether the failure has lasted so long that no batch should wait for its end.
func (f failure) overdue(now time.Time) bool {
	return f.exists() && now.Sub(f.since) >= keyround.Timeout
}

// close makes the keyAsker ignore the results of its calls and the ends of its pauses.
func (a *keyAsker) close() { a.closed = true }

// endRound cancels all intents.
func (a *keyAsker) endRound() { a.round = nil }

// probing reports whether another partition of the topic is being probed.
func (a *keyAsker) probing() bool { return len(a.failing) > 0 }

// resumeQueue runs f on the loop goroutine and goes on with the queue, unless the keyAsker is
// closed by then. It may be called on any goroutine.
func (a *keyAsker) resumeQueue(f func(now time.Time)) {
	a.leader.post(func(now time.Time) {
		if !a.closed {
			f(now)
			a.leader.DecideQueued(now)
		}
	})
}

// resumeQueueAfter is resumeQueue after a delay.
func (a *keyAsker) resumeQueueAfter(d time.Duration, f func()) {
	a.host.After(d, func() { a.resumeQueue(func(time.Time) { f() }) })
}

// checkKeysFree returns stepContinue if the other partitions allow q to add these keys. None of
// them is keyround.Stored, because the verdict has counted those as duplicates.
func (a *keyAsker) checkKeysFree(now time.Time, q *queued, added []keyrules.Key) keyStep {
	switch {
	case len(added) == 0 || a.keys.pending.Settings().Partitions < 2: // 0 without dedup.scope=topic
		return stepContinue
	case a.round == nil:
		return stepAsk
	}

	state, partition := a.round.State(added)
	switch {
	case state == keyround.Free:
		return stepContinue
	case partition < 0:
		// The round has not asked about a key, because this partition still held it then.
		reason := fmt.Errorf("%w: they expire while they are checked", ErrKeysUnchecked)
		return a.retryLater(now, q, reason)
	case state == keyround.Busy && !a.failing[partition].exists():
		reason := fmt.Errorf("%w: partition %d is still storing one of them", ErrKeysUnchecked, partition)
		return a.retryLater(now, q, reason)
	}

	// The partition has not replied, or has said that it cannot tell soon.
	reason := fmt.Errorf("%w: partition %d may hold them and is unavailable, and the topic has dedup.scope=topic",
		ErrKeysUnchecked, partition)
	if state == keyround.Unavailable {
		return a.giveUp(now, q, reason)
	}
	return a.retryLater(now, q, reason)
}

// retryLater ends a failed attempt. It gives up on the batch if its time is up.
func (a *keyAsker) retryLater(now time.Time, q *queued, reason error) keyStep {
	// A batch that has waited behind a rejected one is timed from its arrival. Otherwise each batch
	// of the queue would add a whole timeout.
	if q.arrived.Before(a.gaveUp) {
		q.began = q.arrived
	}
	if now.Sub(q.began) < keyround.Timeout {
		return stepPause
	}
	return a.giveUp(now, q, reason)
}

// giveUp rejects a batch with a retriable error.
func (a *keyAsker) giveUp(now time.Time, q *queued, reason error) keyStep {
	a.gaveUp = now
	a.leader.rejectBlocked(now, &q.b, reason)
	return stepDone
}

// startPause delays the next attempt of q.
func (a *keyAsker) startPause(q *queued) {
	// All intents are given up, so that no two leaders can wait for each other.
	a.endRound()
	a.waiting = true

	q.backoff = delay.NextBackoff(q.backoff, firstBackoff, probeInterval)
	a.resumeQueueAfter(q.backoff, func() { a.waiting = false })
}

// startRound asks the other partitions about the new keys of the queued batches.
func (a *keyAsker) startRound(now time.Time, queue []*queued) {
	k := a.keys

	// The round takes batches until its query is full or one needs a job.
	batches, keys := 0, 0
	for _, q := range queue {
		if keys >= keyround.QueryKeysMax || q.busy || !q.lookedUp(k.pending.Scheme()) && !k.lookUpInMemory(q) {
			break
		}
		batches++
		keys += len(q.keys.List)
	}

	// The intents are recorded before the first query is sent. If two leaders get the same key at
	// once, at least one query then meets the other's intent.
	round := keyround.New(keys)
	for _, q := range queue[:batches] {
		q.begin(now)
		q.round = round

		// Only new keys are asked about. A key below the key floor is forgotten, and so is new.
		for i, key := range q.keys.List {
			if row, held := k.find(q, i, key.Fingerprint); !held || row.Offset < k.pending.Floor() {
				round.Add(key.Fingerprint, q.keys.Raw(i))
			}
		}
	}
	a.round = round

	a.sendQuery(now)
}

// newQuery returns a query that makes its recipients confirm their leadership.
func (a *keyAsker) newQuery(keys [][]byte, fingerprints []keyindex.Fingerprint) keyround.Query {
	pending := a.keys.pending
	q := keyround.Query{From: a.host.Partition(), Agreement: pending.Settings().Agreement(), Keys: keys}

	// The log decides on the format, and not this node's metadata. Other leaders rely on the terms
	// once a predecessor of this one has committed settings of cluster version 4.
	if pending.Settings().Hashed {
		q.Term = a.leader.term()
		q.Revision = pending.Revision()
		q.Fingerprints = fingerprints
		q.Secret = pending.Scheme().SecretID()
	}
	return q
}

// query sends q to partitions, and calls done on the loop goroutine unless the settings or the
// leadership have changed. A reply that may come from a deposed leader counts as missing.
func (a *keyAsker) query(q keyround.Query, to []int32, done func(time.Time, []keyround.Reply)) {
	a.host.QueryKeys(q, to, func(replies []keyround.Reply) {
		a.resumeQueue(func(now time.Time) {
			for i, partition := range to {
				if !a.meetings.Accept(partition, replies[i]) {
					replies[i] = keyround.Reply{}
				}
			}
			done(now, replies)
		})
	})
}

// sendQuery sends the round's next query. If none is left, it clears a.waiting, so that the
// resumeQueue that has delivered the last replies decides on the batches.
func (a *keyAsker) sendQuery(sent time.Time) {
	query := a.newQuery(a.round.Next())
	a.waiting = len(query.Keys) > 0
	if !a.waiting {
		return
	}

	// A partition that has been silent for too long is not waited for. Its keys are unknown, so new
	// keys fail at once, while duplicates can still be found in the others.
	to := make([]int32, 0, query.Agreement.Partitions)
	for partition := range query.Agreement.Partitions {
		if a.failing[partition].overdue(sent) {
			a.round.LeaveOut(partition)
		} else if partition != query.From {
			to = append(to, partition)
		}
	}

	query.Met = query.Term > 0 && a.meetings.MetAll(to)
	a.query(query, to, func(now time.Time, replies []keyround.Reply) {
		wasProbing := a.probing()
		for i, partition := range to {
			a.round.Record(partition, replies[i])
			a.recordResult(partition, replies[i].OK, sent)
		}
		if !wasProbing && a.probing() {
			a.probePartitions()
		}

		a.sendQuery(now)
	})
}

// recordResult notes how a query to a partition has ended. A reply ends the partition's failure at
// once, because its next probe may wait for a silent partition. Only a probe removes the entry.
func (a *keyAsker) recordResult(partition int32, ok bool, sent time.Time) {
	switch f, probed := a.failing[partition]; {
	case ok && probed:
		a.failing[partition] = failure{}
	case ok:
	case a.failing == nil:
		a.failing = map[int32]failure{partition: {since: sent}}
	default:
		a.failing[partition] = f.orFrom(sent)
	}
}

// checkConflictsWritten returns stepContinue once the conflicts of q are committed, or if the topic
// does not keep them.
func (a *keyAsker) checkConflictsWritten(now time.Time, q *queued, v *keyrules.Verdict) keyStep {
	if v.Conflicts == 0 || a.keys.pending.Settings().Conflict == keyrules.ConflictDrop {
		return stepContinue
	}

	// The verdict may have changed during a write, so the committed conflicts must be these.
	if slices.Equal(v.Conflicting, q.conflictsWritten) {
		return stepContinue
	}

	err := q.conflictsErr
	q.conflictsErr = nil
	switch {
	case err != nil:
		reason := fmt.Errorf("%w: %s", ErrConflictsUnwritten, err.Error())
		if a.conflictWrites.overdue(now) {
			return a.giveUp(now, q, reason)
		}
		return a.retryLater(now, q, reason)
	case a.conflictPartition.overdue(now):
		return a.giveUp(now, q, ErrConflictsUnwritten)
	}

	a.writeConflicts(now, q, v)
	return stepWait
}

// writeConflicts starts the write of the conflicts in v. The queue waits for its result.
func (a *keyAsker) writeConflicts(sent time.Time, q *queued, v *keyrules.Verdict) {
	conflicts := Conflicts{
		Batch:    bytes.Clone(q.b.Data),
		Header:   q.b.Header,
		Scheme:   a.keys.pending.Scheme(),
		Deltas:   v.Conflicting,
		Rejected: a.keys.rejectsConflicts(&q.b),
		Optional: a.keys.pending.Settings().Conflict != keyrules.ConflictDeadLetter,
	}

	for _, original := range v.Originals {
		if !original.Conflict {
			continue
		}
		if original.Partition == wire.SamePartition {
			original.Partition = a.host.Partition()
			if original.Offset >= a.leader.highWatermark() { // an uncommitted record may yet lose its offset
				original.Offset = -1
			}
		}
		conflicts.Originals = append(conflicts.Originals, original)
	}

	q.begin(sent)
	a.waiting = true
	a.host.WriteConflicts(conflicts, func(err error) {
		a.resumeQueue(func(time.Time) {
			a.waiting = false
			switch {
			case err == nil:
				q.conflictsWritten = conflicts.Deltas
				a.conflictWrites = failure{}
			case errors.Is(err, ErrTooLarge):
				q.invalid = err
			default:
				q.conflictsErr = err
				a.conflictWrites = a.conflictWrites.orFrom(sent)
				if !a.conflictPartition.exists() {
					a.conflictPartition = failure{since: sent}
					a.probeConflictPartition()
				}
			}
		})
	})
}

// probePartitions sends empty queries until no partition is failing. All share one call, or else
// the calls of a topic would grow with the square of its partitions while a node is down.
func (a *keyAsker) probePartitions() {
	to := slices.Sorted(maps.Keys(a.failing))

	a.query(a.newQuery(nil, nil), to, func(_ time.Time, replies []keyround.Reply) {
		for i, partition := range to {
			if replies[i].OK {
				delete(a.failing, partition)
			}
		}
		if a.probing() {
			a.resumeQueueAfter(probeInterval, a.probePartitions)
		}
	})
}

// probeConflictPartition sends empty writes until one succeeds.
func (a *keyAsker) probeConflictPartition() {
	a.host.WriteConflicts(Conflicts{}, func(err error) {
		a.resumeQueue(func(time.Time) {
			if err == nil {
				a.conflictPartition = failure{}
			} else {
				a.resumeQueueAfter(probeInterval, a.probeConflictPartition)
			}
		})
	})
}

func (k *State) term() batch.Term { return k.raft.Term() }

func (k *State) highWatermark() batch.Offset { return k.partition.Position().HighWatermark }

func (k *State) post(task func(now time.Time)) { k.partition.Post(task) }

func (k *State) rejectBlocked(now time.Time, b *Batch, reason error) {
	if suppressed, ok := k.blockedLog.Allow(now); ok {
		k.logger.Warn("rejecting batches that depend on another partition", "error", reason, "suppressed", suppressed)
	}
	k.partition.RejectRetriable(b, reason)
}
