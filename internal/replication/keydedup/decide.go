package keydedup

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/keyindex"
)

// This file holds the leader's decision on a batch with idempotency keys.

// maxUnchargedBytes limits what the unapplied batches hold beyond their submissions' charges: keys
// that a job has extracted, and the growth of rewritten batches. One batch may exceed it.
const maxUnchargedBytes = 32 << 20

// ErrSource rejects a batch whose producer knows other settings than the partition.
var ErrSource = fmt.Errorf(
	"%w: the partition has another dedup.by, dedup.header or dedup.header.match than the request",
	raftgroup.ErrNotLeader)

// decideKeyed decides on the first batch of the queue, or returns the job that it needs first. It
// is called again after that job, and starts over: the log may have changed meanwhile.
func (k *State) decideKeyed(now time.Time, q *queued, stale bool) keyStep {
	b := &q.b

	// Sequences come before keys. A retry must get its original's response, although all its keys
	// are known by now.
	d, isNew := k.partition.CheckNew(now, q.arrived, b, stale)
	if !isNew {
		return stepDone
	}

	// An earlier batch of this producer is being compared with its original. If it turns out to
	// have other records, those must be stored first.
	if k.partition.AwaitsComparison(b) && k.pending.Enabled() {
		return stepWait
	}

	if q.lookupFailed {
		k.partition.RejectRetriable(b, errLookupFailed)
		return stepDone
	}

	// Only the settings in the log count, so a change has to be staged before the batch.
	k.StageSettings()
	if err := CheckSource(b.Source, k.pending); err != nil {
		k.partition.RejectRetriable(b, err)
		return stepDone
	}

	// A batch that reuses sequences is stored only if its keys would recognize a resend.
	if b.Reused && !q.keysCanDecide(k.pending.Scheme()) {
		k.partition.RefuseReused(now, b)
		return stepDone
	}

	// A partition keeps its queue after idempotency keys are turned off.
	if !k.pending.Enabled() {
		if k.partition.AdmitProducer(now, b, d) {
			k.partition.StagePlain(now, b, d)
		}
		return stepDone
	}

	// No clock entry may raise the key floor between the decision and its entry.
	k.stageClock(now)

	if q.invalid != nil {
		k.partition.RejectInvalid(now, b, d, q.invalid)
		return stepDone
	}
	if !q.lookedUp(k.pending.Scheme()) && !k.lookUpInMemory(q) {
		return stepLookUp
	}
	return k.decideLookedUp(now, q, d)
}

// stageClock stages any clock entry that is due before a batch with idempotency keys.
func (k *State) stageClock(now time.Time) {
	k.partition.StageClock(now, k.pending.ClockDue(k.partition.Position().Clock, k.partition.LogTime(now)))
}

// decideLookedUp is the rest of decideKeyed, for a batch whose keys are looked up.
func (k *State) decideLookedUp(now time.Time, q *queued, d dedupe.Decision) keyStep {
	b := &q.b

	// A fast producer can outrun the flushes even on a healthy disk, and then only has to wait.
	behind := k.index.Behind()
	if behind && !k.flush.failed && k.index.FlushDue() {
		return stepFlush
	}

	// A key that another partition holds has a checksum under that partition's secret.
	if len(k.asker.round.MissingChecksums(q.keys.List, q.checksums)) > 0 {
		return stepChecksums
	}

	v, step := k.reachVerdict(now, q, d, behind)
	if step != stepContinue {
		return step
	}

	// A topic that keeps its conflicts drops them from the batch only once they are committed.
	if step := k.asker.checkConflictsWritten(now, q, &v); step != stepContinue {
		return step
	}

	// A batch with both new records and duplicates is stored without the duplicates. An earlier
	// rewrite counts only if those are still the same.
	if v.Outcome == keyrules.Mixed && !slices.Equal(v.Dropped, q.dropped) {
		q.dropped = v.Dropped
		q.rewritten = nil
	}
	if v.Outcome == keyrules.Mixed && q.rewritten == nil {
		return stepRewrite
	}

	if k.partition.AdmitProducer(now, b, d) {
		k.countDecided(now, q, &v)
		k.partition.Stage(now, b, d, k.accept(q, &v))
	}
	return stepDone
}

// CheckSource returns ErrSource if a producer relies on idempotency keys that state would not read.
// Both arguments may be nil.
func CheckSource(required *wire.KeySource, state *keyrules.State) error {
	if required == nil || required.By == "" {
		return nil
	}

	actual := state.Settings()
	sameHeader := required.Header == actual.Header && required.IgnoreCase == actual.IgnoreCase
	if required.By == actual.By.String() && (actual.By != keyrules.ByHeader || sameHeader) {
		return nil
	}
	return ErrSource
}

// reachVerdict finds the duplicates of a batch, and stages the evictions that its new keys need.
// The verdict counts only with stepContinue; stepDone means that the batch is rejected. behind
// allows no new keys.
func (k *State) reachVerdict(
	now time.Time, q *queued, d dedupe.Decision, behind bool,
) (keyrules.Verdict, keyStep) {
	here := func(i int, fp keyindex.Fingerprint) (keyindex.Row, bool) { return k.find(q, i, fp) }
	elsewhere := func(key keyrules.Key) (wire.Original, bool) { return k.asker.round.Holder(key, q.checksums) }

	for {
		v, err := k.pending.Decide(q.keys, here, elsewhere)

		// With dedup.scope=topic, another partition may hold a key that looks new. That would
		// change the verdict, so even an error waits for their replies.
		if step := k.asker.checkKeysFree(now, q, v.Added); step != stepContinue {
			return v, step
		}

		// The parts of a mixed batch come again, and only then are their conflicts looked at.
		if v.Outcome == keyrules.Mixed && q.b.unmixed() {
			err = &RecordsError{Deltas: v.Dropped, err: ErrKeysMixed}
		} else if step := k.checkConflicts(now, q, d, &v, err); step != stepContinue {
			return v, step
		} else if errors.Is(err, ErrKeyConflict) { // the batch is stored without them
			err = nil
		}

		// Keys are evicted only for a batch that passes the other checks here.
		evicted := false
		switch {
		case err != nil: // handled below
		case len(v.Added) > 0 && behind:
			k.partition.RejectRetriable(&q.b, errRunsBehind)
			return v, stepDone
		case k.uncharged >= maxUnchargedBytes:
			k.partition.RejectRetriable(&q.b, ErrKeysBehind)
			return v, stepDone
		default:
			evicted, err = k.makeRoom(now, len(v.Added))
		}

		switch {
		case errors.Is(err, keyrules.ErrFull): // the partition has room again once its keys have aged
			k.partition.RejectRetriable(&q.b, err)
			return v, stepDone
		case err != nil:
			if errors.Is(err, ErrKeyMissing) {
				k.countMissing(now, q)
			}
			k.partition.RejectInvalid(now, &q.b, d, fatalKeyError(err))
			return v, stepDone
		case !evicted:
			return v, stepContinue
		}

		// The eviction may have removed the key of a duplicate, so the batch is decided again.
	}
}

// fatalKeyError translates an error of package keyrules for the response.
func fatalKeyError(err error) error {
	if errors.Is(err, keyrules.ErrTooManyKeys) {
		return fmt.Errorf("%w: %w", ErrTooLarge, err)
	}
	return err
}

// find returns the newest row of key i of a batch that is looked up.
func (k *logKeys) find(q *queued, i int, fp keyindex.Fingerprint) (keyindex.Row, bool) {
	if row, ok := k.head[fp]; ok {
		return keyindex.Row{Fingerprint: fp, Offset: row.offset, Checksum: row.checksum}, true
	}
	return q.lookup.Find(i, fp)
}

// StageSettings stages a settings entry if the settings differ from those of the log, and are
// not older.
func (k *State) StageSettings() {
	c, differs, relearns := keyChange(k.partition, k.host, k.pending, k.partition.Position().Next, k.host.NewKeySecret)
	if !differs {
		return
	}

	floor := k.pending.Floor()
	k.partition.StageChange(c, nil)
	if relearns { // no copier may be left to ask for it
		k.learnFrom(floor)
	}

	// What other partitions have said under the old settings is void. So is a response that the
	// queue waits for, which would then never wake it.
	if k.asker.waiting {
		k.raft.Defer(k.DecideQueued)
	}
	k.replaceAsker()
}

// makeRoom raises the key floor if that is needed and allowed for adding this many keys.
func (k *State) makeRoom(now time.Time, added int) (evicted bool, err error) {
	c, must, err := k.pending.Admit(k.partition.LogTime(now), added)
	if must {
		k.stageEviction(c)
	}
	return must, err
}

func (k *State) stageEviction(c keyrules.Change) {
	// The number of evicted keys is known only once the command has changed the pending state.
	held := k.pending.Held()
	var removed int64
	k.partition.StageChange(c, &removed)
	removed = held - k.pending.Held()
}

// Maintain writes the entries that a partition needs while it gets no batches: new settings
// and evictions, which free keys, and clock entries, which expire keys and let a restart or
// failover lose little log time. k may be nil.
func (k *State) Maintain(now time.Time) {
	if k == nil || k.pending.Held() == 0 && !k.asker.probing() { // probes need current settings
		return
	}

	// On a full disk, the entries of at most one call wait.
	if !k.raft.Ready() || k.host.MetadataStale() || k.raft.Applied() < k.raft.LastIndex() {
		return
	}

	k.raft.SetNow(now)
	k.StageSettings()
	if k.pending.IdleClockDue(k.partition.Position().Clock, k.partition.LogTime(now)) {
		k.partition.StageClock(now, true)
	}
	if k.pending.Enabled() {
		_, _ = k.makeRoom(now, 0) // keys that are too young go at a later call
	}
	k.partition.Propose()
}

// countDecided reports an accepted batch to the host and the log.
func (k *State) countDecided(now time.Time, q *queued, v *keyrules.Verdict) {
	counts := Counts{
		Duplicates:       int64(len(v.Dropped)),
		Conflicts:        int64(v.Conflicts),
		WithoutRecordKey: int64(q.keys.Keyless),
	}
	if q.b.KnownConflicts.Conflicts() > 0 { // the rejection that has named one has counted them
		counts.Conflicts = 0
	}
	if counts != (Counts{}) {
		k.host.CountKeys(counts)
	}

	k.countMissing(now, q)
	if counts.Conflicts > 0 {
		k.logConflicts(now, &q.b, v)
	}
}

// countMissing reports a batch's records without an idempotency key to the host and the log.
func (k *State) countMissing(now time.Time, q *queued) {
	keys := q.keys
	if keys.Missing > 0 {
		k.host.CountKeys(Counts{Missing: int64(keys.Missing), OtherCase: int64(keys.OtherCase), Spelling: keys.Spelling})
	}

	if keys.OtherCase == 0 {
		return
	}
	if suppressed, ok := k.spellingLog.Allow(now); ok {
		k.logger.Warn("header differs from dedup.header in case; it is not used as an idempotency key",
			"header", keys.Spelling, "dedup_header", k.pending.Settings().Header, "records", keys.OtherCase,
			"producer_id", int64(q.b.Header.ProducerID),
			"hint", "set dedup.header.match=ignore-case", "suppressed", suppressed)
	}
}
