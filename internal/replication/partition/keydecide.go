package partition

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/keyindex"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// This file holds the leader's decision on a batch with idempotency keys, and the entries that
// record it.

// maxUnchargedBytes limits what the unapplied batches hold beyond their submissions' charges: keys
// that a job has extracted, and the growth of rewritten batches. One batch may exceed it.
const maxUnchargedBytes = 32 << 20

// errKeySource rejects a batch whose producer knows other settings than the partition.
var errKeySource = fmt.Errorf(
	"%w: the partition has another dedup.by, dedup.header or dedup.header.match than the request",
	raftgroup.ErrNotLeader)

// keyedBatch is what a batch in flight does to the idempotency keys.
type keyedBatch struct {
	added     []keyrules.Key
	uncharged int          // see maxUnchargedBytes
	response  batch.Offset // of a batch that had only duplicates
	counts    keyrules.Counts
}

// decideKeyed decides on the first batch of the queue, or returns the job that it needs first. It
// is called again after that job, and starts over: the log may have changed meanwhile.
func (sm *stateMachine) decideKeyed(now time.Time, q *queued, stale bool) keyStep {
	k := sm.keys
	s := q.s

	// Sequences come before keys. A retry must get its original's response, although all its keys
	// are known by now.
	d, isNew := sm.respondUnlessNew(now, q.arrived, s, stale)
	if !isNew {
		return stepDone
	}

	// An earlier batch of this producer is being compared with its original. If it turns out to
	// have other records, those must be stored first.
	if sm.retryComparisons.has(s.identity().ID) && k.pending.Enabled() {
		return stepWait
	}

	if q.lookupFailed {
		sm.rejectRetriable(s, errLookupFailed)
		return stepDone
	}

	// Only the settings in the log count, so a change has to be staged before the batch.
	sm.stageKeySettings()
	if !sm.checkKeySource(s, k.pending) {
		return stepDone
	}

	// A batch that reuses sequences is stored only if its keys would recognize a resend.
	if s.reused != nil && !q.keysCanDecide(k.pending.Scheme()) {
		sm.refuseReused(now, s, *s.reused)
		return stepDone
	}

	// A partition keeps its queue after idempotency keys are turned off.
	if !k.pending.Enabled() {
		if sm.ensureProducer(now, s, d) {
			sm.stageBatch(now, s, d)
		}
		return stepDone
	}

	// No clock entry may raise the key floor between the decision and its entry.
	sm.stageClockForKeys(now)

	if q.invalid != nil {
		sm.rejectInvalid(now, s, d, q.invalid)
		return stepDone
	}
	if !q.lookedUp(k.pending.Scheme()) && !k.lookUpInMemory(q) {
		return stepLookUp
	}
	return sm.decideLookedUp(now, q, d)
}

// stageClockForKeys stages any clock entry that is due before a batch with idempotency keys.
func (sm *stateMachine) stageClockForKeys(now time.Time) {
	interval := sm.settings.clockInterval()
	if sm.keys.pending.ClockDue(sm.pending.Clock(), sm.logTime(now)) {
		interval = 0
	}
	sm.stageClock(now, interval)
}

// decideLookedUp is the rest of decideKeyed, for a batch whose keys are looked up.
func (sm *stateMachine) decideLookedUp(now time.Time, q *queued, d dedupe.Decision) keyStep {
	k := sm.keys
	s := q.s

	// A fast producer can outrun the flushes even on a healthy disk, and then only has to wait.
	behind := k.index.Behind()
	if behind && !k.flush.failed && k.index.FlushDue() {
		return stepFlush
	}

	// A key that another partition holds has a checksum under that partition's secret.
	if len(k.asker.round.MissingChecksums(q.keys.List, q.checksums)) > 0 {
		return stepChecksums
	}

	v, step := sm.reachVerdict(now, q, d, behind)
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

	if sm.ensureProducer(now, s, d) {
		sm.countDecided(now, q, &v)
		sm.stageKeyed(now, q, d, &v)
	}
	return stepDone
}

// checkKeySource rejects a new batch and returns false if its producer relies on idempotency keys
// that state, which may be nil, would not read.
func (sm *stateMachine) checkKeySource(s *Submission, state *keyrules.State) bool {
	required := s.KeySource
	if required == nil || required.By == "" {
		return true
	}

	actual := state.Settings()
	sameHeader := required.Header == actual.Header && required.IgnoreCase == actual.IgnoreCase
	if required.By == actual.By.String() && (actual.By != keyrules.ByHeader || sameHeader) {
		return true
	}

	sm.rejectRetriable(s, errKeySource)
	return false
}

// reachVerdict finds the duplicates of a batch, and stages the evictions that its new keys need.
// The verdict counts only with stepContinue; stepDone means that the batch is rejected. behind
// allows no new keys.
func (sm *stateMachine) reachVerdict(
	now time.Time, q *queued, d dedupe.Decision, behind bool,
) (keyrules.Verdict, keyStep) {
	k := sm.keys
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
		if v.Outcome == keyrules.Mixed && q.s.unmixed() {
			err = &RecordsError{Deltas: v.Dropped, err: ErrKeysMixed}
		} else if step := sm.checkConflicts(now, q, d, &v, err); step != stepContinue {
			return v, step
		} else if errors.Is(err, ErrKeyConflict) { // the batch is stored without them
			err = nil
		}

		// Keys are evicted only for a batch that passes the other checks here.
		evicted := false
		switch {
		case err != nil: // handled below
		case len(v.Added) > 0 && behind:
			sm.rejectRetriable(q.s, errRunsBehind)
			return v, stepDone
		case k.uncharged >= maxUnchargedBytes:
			sm.rejectRetriable(q.s, ErrKeysBehind)
			return v, stepDone
		default:
			evicted, err = sm.stageKeyEviction(now, len(v.Added))
		}

		switch {
		case errors.Is(err, keyrules.ErrFull): // the partition has room again once its keys have aged
			sm.rejectRetriable(q.s, err)
			return v, stepDone
		case err != nil:
			if errors.Is(err, ErrKeyMissing) {
				sm.countMissing(now, q)
			}
			sm.rejectInvalid(now, q.s, d, fatalKeyError(err))
			return v, stepDone
		case !evicted:
			return v, stepContinue
		}

		// The eviction may have removed the key of a duplicate, so the batch is decided again.
	}
}

// fatalKeyError translates an error of package keyrules for Ack.Err.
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

// stageKeySettings stages a settings entry if the settings differ from those of the log, and are
// not older.
func (sm *stateMachine) stageKeySettings() {
	c, differs, relearns := sm.keyChange(sm.keys.pending, sm.next, sm.host.NewKeySecret)
	if !differs {
		return
	}

	floor := sm.keys.pending.Floor()
	sm.stageCommand(keySettingsCommand{change: c})
	if relearns { // no copier may be left to ask for it
		sm.keys.learnFrom(floor)
	}

	// What other partitions have said under the old settings is void. So is a response that the
	// queue waits for, which would then never wake it.
	if sm.keys.asker.waiting {
		sm.raft.Defer(sm.decideQueued)
	}
	sm.keys.replaceAsker()
}

// stageKeyEviction raises the key floor if that is needed and allowed for adding this many keys.
func (sm *stateMachine) stageKeyEviction(now time.Time, added int) (evicted bool, err error) {
	c, must, err := sm.keys.pending.Admit(sm.logTime(now), added)
	if must {
		sm.stageEviction(c)
	}
	return must, err
}

func (sm *stateMachine) stageEviction(c keyrules.Change) {
	// The number of evicted keys is known only once the command has changed the pending state.
	held := sm.keys.pending.Held()
	var removed int64
	sm.stageCommand(keySettingsCommand{change: c, evicted: &removed})
	removed = held - sm.keys.pending.Held()
}

// stageKeyed stages the entries of an accepted batch.
func (sm *stateMachine) stageKeyed(now time.Time, q *queued, d dedupe.Decision, v *keyrules.Verdict) {
	s := q.s
	id := s.identity()
	sm.stageRules(id)

	// The stored records alone will not show whether a later batch is a retry of this one.
	var digest keyrules.Digest
	if id.ID >= 0 && v.Outcome != keyrules.AllNew {
		digest = q.keys.Digest(sm.host.DigestKind())
	}

	var counts keyrules.Counts
	if sm.host.ReplicatesKeyCounts() {
		counts = v.Counts(q.keys)
	}
	var outcomes wire.Outcomes
	if s.KeySource != nil && s.KeySource.Outcomes {
		outcomes = wire.NewOutcomes(v.Dropped, v.Conflicting)
	}
	rejects := len(outcomes) > 0 && s.isolates() && sm.keys.rejectsConflicts(s)

	// A batch with only duplicates takes no offsets, but still needs an entry. That advances the
	// producer's sequence, and makes the response wait behind the originals.
	if v.Outcome == keyrules.DuplicatesOnly {
		sm.staged = append(sm.staged, s)
		ack := Ack{Base: v.Response, Decision: d, Duplicates: int32(len(v.Dropped)), Conflicts: v.Conflicts, Outcomes: outcomes}
		ack.RejectsConflicts = rejects
		if s.unmixed() {
			ack.Originals = v.Originals
		}

		frame := keyrules.Duplicates{Identity: id, Response: v.Response, Counts: counts, Digest: digest}
		sm.addToProposal(frame.AppendTo(raftlog.EncodeCommand(seglog.KindDuplicates, nil)), inFlight{
			base:     sm.next,
			next:     sm.next,
			id:       id,
			keyed:    &keyedBatch{response: v.Response, counts: counts},
			response: responseTo(s, ack),
			held:     takeCharge(s),
		})
		return
	}

	data := s.Batch
	if v.Outcome == keyrules.Mixed {
		data = q.rewritten
	}
	extracted := q.keys != s.Keys // before assignOffsets, which clears s.Keys
	f := sm.assignOffsets(now, s, data, d)
	f.response.ack.Duplicates = int32(len(v.Dropped))
	f.response.ack.Conflicts = v.Conflicts
	f.response.ack.Outcomes = outcomes
	f.response.ack.RejectsConflicts = rejects

	// The replicas take the keys from a frame directly before the batch. The frame names the
	// batch's offset and CRC, so it is built after the batch and staged before it.
	if v.NeedsFrame() || counts.Unchecked > 0 {
		f.keyed = &keyedBatch{added: v.Added, counts: counts, uncharged: max(len(data)-len(s.Batch), 0)}
		if extracted {
			f.keyed.uncharged += len(v.Added) * keyBytes
		}

		h, _ := batch.ParseHeader(data)
		frame := keyrules.AppendKeys(raftlog.EncodeCommand(seglog.KindKeys, nil), h, v.Added, counts, digest)
		sm.addToProposal(frame, inFlight{base: sm.next, next: sm.next, keysFrame: true})
	}

	sm.addToProposal(data, f)
}

// addKeyedToPending is addToPending for a batch with a keyedBatch.
func (sm *stateMachine) addKeyedToPending(f *inFlight) {
	sm.keys.pending.Count(f.keyed.counts)
	if f.dropped() {
		sm.pending.RecordDuplicates(f.id, f.next, f.keyed.response)
		return
	}
	sm.pending.Record(f.id, f.base, f.appendTime)

	// Until the batch is applied, its keys are only in the head, which is lost with the proposal.
	k := sm.keys
	added := f.keyed.added
	k.pending.AddKeys(sm.pending.Clock(), len(added), f.next)
	if k.head == nil {
		k.head = spareHeads.Get().(map[keyindex.Fingerprint]headRow)
	}
	for _, key := range added {
		k.head[key.Fingerprint] = headRow{offset: f.base + batch.Offset(key.Delta), checksum: key.Checksum}
	}
	k.headPeak = max(k.headPeak, len(k.head))
	k.uncharged += f.keyed.uncharged
}

// removeFromHead removes the keys of an applied batch from the head.
func (k *keyState) removeFromHead(f *inFlight) {
	for _, key := range f.keyed.added {
		if k.head[key.Fingerprint].offset < f.next { // or a later batch has added the key again
			delete(k.head, key.Fingerprint)
		}
	}

	if k.head != nil && len(k.head) == 0 {
		if k.headPeak <= keptHeadKeys {
			spareHeads.Put(k.head)
		}
		k.head = nil
		k.headPeak = 0
	}

	k.uncharged -= f.keyed.uncharged
	f.keyed.added = nil // they are no longer charged
}

// maintainKeys writes the entries that a partition needs while it gets no batches: new settings
// and evictions, which free keys, and clock entries, which expire keys and let a restart or
// failover lose little log time.
func (sm *stateMachine) maintainKeys(now time.Time) {
	k := sm.keys
	if k == nil || k.pending.Held() == 0 && !k.asker.probing() { // probes need current settings
		return
	}

	// On a full disk, the entries of at most one call wait.
	if !sm.raft.Ready() || sm.host.MetadataStale() || sm.raft.Applied() < sm.raft.LastIndex() {
		return
	}

	sm.raft.SetNow(now)
	sm.stageKeySettings()
	if k.pending.IdleClockDue(sm.pending.Clock(), sm.logTime(now)) {
		sm.stageClock(now, 0)
	}
	if k.pending.Enabled() {
		_, _ = sm.stageKeyEviction(now, 0) // keys that are too young go at a later call
	}
	sm.proposeStaged()
}

// countDecided reports an accepted batch to the host and the log.
func (sm *stateMachine) countDecided(now time.Time, q *queued, v *keyrules.Verdict) {
	counts := KeyCounts{
		Duplicates:       int64(len(v.Dropped)),
		Conflicts:        int64(v.Conflicts),
		WithoutRecordKey: int64(q.keys.Keyless),
	}
	if q.s.KnownConflicts.Conflicts() > 0 { // the rejection that has named one has counted them
		counts.Conflicts = 0
	}
	if counts != (KeyCounts{}) {
		sm.host.CountKeys(counts)
	}

	sm.countMissing(now, q)
	if counts.Conflicts > 0 {
		sm.logConflicts(now, q.s, v)
	}
	if q.s.reused != nil {
		sm.logReuse(now, q.s, *q.s.reused, ReuseDecidedByKeys)
	}
}

// countMissing reports a batch's records without an idempotency key to the host and the log.
func (sm *stateMachine) countMissing(now time.Time, q *queued) {
	k := q.keys
	if k.Missing > 0 {
		sm.host.CountKeys(KeyCounts{Missing: int64(k.Missing), OtherCase: int64(k.OtherCase), Spelling: k.Spelling})
	}

	if k.OtherCase == 0 {
		return
	}
	if suppressed, ok := sm.keys.spellingLog.Allow(now); ok {
		sm.logger.Warn("header differs from dedup.header in case; it is not used as an idempotency key",
			"header", k.Spelling, "dedup_header", sm.keys.pending.Settings().Header, "records", k.OtherCase,
			"producer_id", int64(q.s.Header.ProducerID),
			"hint", "set dedup.header.match=ignore-case", "suppressed", suppressed)
	}
}
