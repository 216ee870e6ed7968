package partition

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/replication/keyround"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/storage/keyindex"
)

// This file holds what the first batch of the queue needs from other partitions: their consent to
// its new keys (package keyround), and the commit of its dead letters.
//
// The batch that starts a round passes through decideKeyed at least twice. Without a round,
// checkConsent returns stepAsk and startRound sends the queries. After the last reply the decision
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

// asking is a leader's state towards other partitions. It is replaced whenever the queue is rejected
// or the settings change, which cancels all intents and voids the responses still to come.
type asking struct {
	// round, if not nil, has the intents of the batches at the front of the queue.
	round *keyround.Round
	// waiting is set while the queue waits for a response, or for the end of a pause.
	waiting bool
	// failing has the other partitions of the topic that are being probed, and letterPartition is the
	// same for the partition that takes the dead letters.
	failing         map[int32]failure
	letterPartition failure
	// letterWrites lasts until a write succeeds, because writes can fail although probes pass.
	letterWrites failure
	// gaveUp is when retryLater last rejected a batch.
	gaveUp time.Time
}

// recordResult notes how a query to a partition has ended. A reply ends the partition's failure at
// once, because its next probe may wait for a silent partition. Only a probe removes the entry.
func (a *asking) recordResult(partition int32, ok bool, sent time.Time) {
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

// failure is a period without success. The zero value stands for none.
type failure struct{ since time.Time }

// orFrom returns f, or a failure that starts at t if there is none.
func (f failure) orFrom(t time.Time) failure { return cmp.Or(f, failure{t}) }

func (f failure) exists() bool { return !f.since.IsZero() }

// overdue reports whether the failure has lasted so long that no batch should wait for its end.
func (f failure) overdue(now time.Time) bool {
	return f.exists() && now.Sub(f.since) >= keyround.Timeout
}

// attempts is what a queued batch has asked of other partitions.
type attempts struct {
	began   time.Time
	backoff time.Duration
	round   *keyround.Round // the latest one with its keys
	// lettered has the ascending offset deltas of the records whose dead letters are committed.
	lettered []int32
	// letterErr is the result of the latest write of dead letters, until it is handled.
	letterErr error
}

func (t *attempts) begin(now time.Time) {
	if t.began.IsZero() {
		t.began = now
	}
}

// resumeQueue runs f on the loop goroutine unless a has been replaced by then, and goes on with the
// queue.
func (sm *stateMachine) resumeQueue(a *asking, f func(now time.Time)) {
	sm.loop.Post(func(now time.Time) {
		if a == sm.keys.asking {
			f(now)
			sm.decideQueued(now)
		}
	})
}

// resumeQueueAfter is resumeQueue after a delay.
func (sm *stateMachine) resumeQueueAfter(d time.Duration, f func()) {
	a := sm.keys.asking
	sm.host.After(d, func() { sm.resumeQueue(a, func(time.Time) { f() }) })
}

// checkConsent returns stepContinue if the other partitions allow q to add these keys. None of
// them is keyround.Stored, because the verdict has counted those as duplicates.
func (sm *stateMachine) checkConsent(now time.Time, q *queued, added []keyrules.Key) keyStep {
	round := sm.keys.asking.round
	switch {
	case len(added) == 0 || sm.keys.pending.Settings().Partitions < 2: // 0 without dedup.scope=topic
		return stepContinue
	case round == nil:
		return stepAsk
	}

	state, partition := round.State(added)
	switch {
	case state == keyround.Free:
		return stepContinue
	case partition < 0:
		// The round has not asked about a key, because this partition still held it then.
		reason := fmt.Errorf("%w: they expire while they are checked", ErrKeysUnchecked)
		return sm.retryLater(now, q, false, reason)
	case state == keyround.Busy && !sm.keys.asking.failing[partition].exists():
		reason := fmt.Errorf("%w: partition %d is still storing one of them", ErrKeysUnchecked, partition)
		return sm.retryLater(now, q, false, reason)
	default:
		// The partition has not replied, or has said that it cannot tell soon.
		hopeless := state == keyround.Unavailable
		reason := fmt.Errorf("%w: partition %d may hold them and is unavailable, and the topic has dedup.scope=topic",
			ErrKeysUnchecked, partition)
		return sm.retryLater(now, q, hopeless, reason)
	}
}

// retryLater ends a failed attempt. It rejects the batch if another is hopeless or its time is up.
func (sm *stateMachine) retryLater(now time.Time, q *queued, hopeless bool, reason error) keyStep {
	// The time behind a rejected batch counts too, or else the timeouts of a queue would add up.
	if q.arrived.Before(sm.keys.asking.gaveUp) {
		q.began = q.arrived
	}
	if !hopeless && now.Sub(q.began) < keyround.Timeout {
		return stepPause
	}

	sm.keys.asking.gaveUp = now
	if suppressed, ok := sm.keys.askLog.Allow(now); ok {
		sm.logger.Warn("rejecting batches that depend on another partition", "error", reason, "suppressed", suppressed)
	}
	sm.rejectRetriable(q.s, reason)
	return stepDone
}

// startPause delays the next attempt of q.
func (sm *stateMachine) startPause(q *queued) {
	// All intents are given up, so that no two leaders can wait for each other.
	a := sm.keys.asking
	a.round = nil
	a.waiting = true

	q.backoff = min(max(2*q.backoff, firstBackoff), probeInterval)
	sm.resumeQueueAfter(q.backoff, func() { a.waiting = false })
}

// startRound asks the other partitions about the new keys of the queued batches.
func (sm *stateMachine) startRound(now time.Time) {
	k := sm.keys

	// The round takes batches until its query is full or one needs a job.
	batches, keys := 0, 0
	for _, q := range k.queue {
		if keys >= keyround.QueryKeysMax || q.busy || !q.lookedUp(k.pending.Scheme()) && !k.lookUpInMemory(q) {
			break
		}
		batches++
		keys += len(q.keys.List)
	}

	// The intents are recorded before the first query is sent. If two leaders get the same key at
	// once, at least one query then meets the other's intent.
	round := keyround.New(keys)
	for _, q := range k.queue[:batches] {
		q.begin(now)
		q.round = round

		// Only new keys need consent. One below the key floor is forgotten, and so is new again.
		for i, key := range q.keys.List {
			if row, held := k.find(q, i, key.Fingerprint); !held || row.Offset < k.pending.Floor() {
				round.Add(key.Fingerprint, q.keys.Raw(i))
			}
		}
	}
	k.asking.round = round

	sm.sendQuery(now)
}

// newQuery returns a query that makes its recipients confirm their leadership.
func (sm *stateMachine) newQuery(keys [][]byte, fingerprints []keyindex.Fingerprint) keyround.Query {
	pending := sm.keys.pending
	q := keyround.Query{From: sm.host.Partition(), Agreement: pending.Settings().Agreement(), Keys: keys}

	// The log decides on the format, and not this node's metadata. Other leaders rely on the terms
	// once a predecessor of this one has committed settings of cluster version 4.
	if pending.Settings().Hashed {
		q.Term = sm.raft.Term()
		q.Revision = pending.Revision()
		q.Fingerprints = fingerprints
		q.Secret = pending.Scheme().SecretID()
	}
	return q
}

// query sends q to partitions, and calls done on the loop goroutine unless the settings or the
// leadership have changed. A reply that may come from a deposed leader counts as missing.
func (sm *stateMachine) query(q keyround.Query, to []int32, done func(time.Time, []keyround.Reply)) {
	a := sm.keys.asking
	sm.host.QueryKeys(q, to, func(replies []keyround.Reply) {
		sm.resumeQueue(a, func(now time.Time) {
			for i, partition := range to {
				if !sm.keys.meetings.Accept(partition, replies[i]) {
					replies[i] = keyround.Reply{}
				}
			}
			done(now, replies)
		})
	})
}

// sendQuery sends the round's next query. If none is left, it clears asking.waiting, so that the
// resumeQueue that has delivered the last replies decides on the batches.
func (sm *stateMachine) sendQuery(sent time.Time) {
	a := sm.keys.asking
	query := sm.newQuery(a.round.Next())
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

	query.Met = query.Term > 0 && sm.keys.meetings.MetAll(to)
	sm.query(query, to, func(now time.Time, replies []keyround.Reply) {
		probing := len(a.failing) > 0
		for i, partition := range to {
			a.round.Record(partition, replies[i])
			a.recordResult(partition, replies[i].OK, sent)
		}
		if !probing && len(a.failing) > 0 {
			sm.probePartitions()
		}

		sm.sendQuery(now)
	})
}

// checkDeadLetters returns stepContinue once the dead letters that q needs are committed.
func (sm *stateMachine) checkDeadLetters(now time.Time, q *queued, v *keyrules.Verdict) keyStep {
	if v.Conflicts == 0 || sm.keys.pending.Settings().Conflict != keyrules.ConflictDeadLetter {
		return stepContinue
	}

	// The verdict may have changed during a write, so the committed letters must be for these
	// records.
	if slices.Equal(v.Conflicting, q.lettered) {
		return stepContinue
	}

	a := sm.keys.asking
	err := q.letterErr
	q.letterErr = nil
	switch {
	case err != nil:
		return sm.retryLater(now, q, a.letterWrites.overdue(now), fmt.Errorf("%w: %s", ErrConflictsUnwritten, err.Error()))
	case a.letterPartition.overdue(now):
		return sm.retryLater(now, q, true, ErrConflictsUnwritten)
	}

	sm.writeDeadLetters(now, q, v)
	return stepWait
}

// writeDeadLetters starts the write of the dead letters for the conflicts in v. The queue waits for
// its result.
func (sm *stateMachine) writeDeadLetters(sent time.Time, q *queued, v *keyrules.Verdict) {
	a := sm.keys.asking
	conflicts := Conflicts{
		Batch:  bytes.Clone(q.s.Batch),
		Header: q.s.Header,
		Scheme: sm.keys.pending.Scheme(),
		Deltas: v.Conflicting,
	}

	for _, original := range v.Originals {
		if !original.Conflict {
			continue
		}
		if original.Partition == wire.SamePartition {
			original.Partition = sm.host.Partition()
			if original.Offset >= sm.highWatermark { // an uncommitted record may yet lose its offset
				original.Offset = -1
			}
		}
		conflicts.Originals = append(conflicts.Originals, original)
	}

	q.begin(sent)
	a.waiting = true
	sm.host.WriteConflicts(conflicts, func(err error) {
		sm.resumeQueue(a, func(time.Time) {
			a.waiting = false
			switch {
			case err == nil:
				q.lettered = conflicts.Deltas
				a.letterWrites = failure{}
			case errors.Is(err, ErrTooLarge):
				q.invalid = err
			default:
				q.letterErr = err
				a.letterWrites = a.letterWrites.orFrom(sent)
				if !a.letterPartition.exists() {
					a.letterPartition = failure{since: sent}
					sm.probeDeadLetters()
				}
			}
		})
	})
}

// probePartitions sends empty queries until no partition is failing. All share one call, or else the
// calls of a topic would grow with the square of its partitions while a node is down.
func (sm *stateMachine) probePartitions() {
	a := sm.keys.asking
	to := slices.Sorted(maps.Keys(a.failing))

	sm.query(sm.newQuery(nil, nil), to, func(_ time.Time, replies []keyround.Reply) {
		for i, partition := range to {
			if replies[i].OK {
				delete(a.failing, partition)
			}
		}
		if len(a.failing) > 0 {
			sm.resumeQueueAfter(probeInterval, sm.probePartitions)
		}
	})
}

// probeDeadLetters sends empty writes until one succeeds.
func (sm *stateMachine) probeDeadLetters() {
	a := sm.keys.asking
	sm.host.WriteConflicts(Conflicts{}, func(err error) {
		sm.resumeQueue(a, func(time.Time) {
			if err == nil {
				a.letterPartition = failure{}
			} else {
				sm.resumeQueueAfter(probeInterval, sm.probeDeadLetters)
			}
		})
	})
}
