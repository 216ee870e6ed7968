package keydedup

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/keyindex"
)

// This file keeps the batches of a partition with idempotency keys in order while jobs prepare
// them. Only the first one is ever decided, so a job delays all behind it and reorders none. A job
// gets copies of what it reads: its submissions can be rejected or canceled at any time.
//
// A job decides nothing, because the log moves on while it runs. For example, a job removes a
// duplicate from a batch, and meanwhile a clock entry expires that key. So the decision starts over
// after each job, and uses its result only if the scheme or the duplicates are still the same.
// Undecided batches get a retriable error at a step-down, at a dropped proposal or, unless they are
// retries of stored ones, after a failed lookup.

const (
	// A job for lookups takes no further batch once it has this many keys, or has copied this many
	// bytes.
	maxLookupKeys  = keyrules.MaxKeysPerBatch
	maxLookupBytes = 4 << 20
	// maxRewrittenBytes is the highest max.message.bytes. The topic's own does not apply to a
	// rewritten batch, which can grow if the client compressed better.
	maxRewrittenBytes = 64 << 20
)

var (
	errLookupFailed = &raftgroup.LocalError{
		Err:       fmt.Errorf("%w: failed to read the stored keys", ErrKeysBehind),
		Condition: raftgroup.FilesFailing,
	}
	errRunsBehind = &raftgroup.LocalError{Err: ErrKeysBehind, Condition: raftgroup.FilesFailing}
)

// keyStep is what the first batch of the queue needs next.
type keyStep int

const (
	stepDone      keyStep = iota // it is decided
	stepLookUp                   // its keys and their rows
	stepRewrite                  // a copy without its duplicates
	stepChecksums                // its records' checksums under the secrets of other partitions
	stepFlush                    // the end of a flush
	stepAsk                      // a round with the other partitions
	stepPause                    // time before its next attempt
	stepWait                     // the commit of its conflicts, or the end of a retry comparison
	stepContinue                 // nothing: its decision goes on
)

// queued is an undecided submission.
type queued struct {
	b       Batch
	arrived time.Time
	// keys is b.Keys or what a job has extracted. It may be nil or of an earlier scheme.
	keys *keyrules.Keys
	// lookup, if not nil, is open and finds the applied rows of keys.
	lookup *keyindex.Lookup
	// lookupFailed means that a job could not read the runs.
	lookupFailed bool
	// rewritten, if not nil, is the batch without the records in dropped.
	dropped   []int32
	rewritten []byte
	// checksums is what keyround.Round.Holder needs.
	checksums keyrules.Checksums
	// invalid is why a job could not read or rewrite the batch.
	invalid error
	// busy is set while a job works for the submission.
	busy bool
	attempts
}

// closeLookup lets the index free the memtables that the lookup keeps.
func (q *queued) closeLookup() {
	if q.lookup != nil {
		q.lookup.Close()
		q.lookup = nil
	}
}

func (q *queued) hasKeysOf(scheme *keyrules.Scheme) bool { return q.keys != nil && q.keys.From(scheme) }

// keysCanDecide reports whether every record has an idempotency key under scheme, which may be nil.
// It also returns true until the keys are extracted.
func (q *queued) keysCanDecide(scheme *keyrules.Scheme) bool {
	return scheme != nil && (!q.hasKeysOf(scheme) || q.keys.Missing == 0)
}

// lookedUp reports whether the submission can be decided under scheme without a lookup.
func (q *queued) lookedUp(scheme *keyrules.Scheme) bool {
	return q.lookup != nil && q.hasKeysOf(scheme)
}

// Enqueue adds a batch to the end of the queue. DecideQueued must follow.
func (k *State) Enqueue(now time.Time, b Batch) {
	k.queue = append(k.queue, &queued{b: b, arrived: now, keys: b.Keys})
}

// EnqueueReused is Enqueue for a batch that has waited for the comparison with its original. Its
// producer's later batches have waited in the queue, and must stay behind it.
func (k *State) EnqueueReused(now time.Time, b Batch) {
	at := slices.IndexFunc(k.queue, func(q *queued) bool { return q.b.Identity.ID == b.Header.ProducerID })
	if at < 0 {
		at = len(k.queue)
	}
	if at == 0 { // the current round did not ask about this batch
		k.asker.endRound()
	}
	k.queue = slices.Insert(k.queue, at, &queued{b: b, arrived: now, keys: b.Keys})
}

// EachQueued calls visit with each undecided batch, which it may replace with a copy. k may be nil.
func (k *State) EachQueued(visit func(*Batch)) {
	if k == nil {
		return
	}
	for _, q := range k.queue {
		visit(&q.b)
	}
}

// DecideQueued decides on the queued batches up to the first one that has to wait, proposes the
// result, and starts the job that this batch needs.
func (k *State) DecideQueued(now time.Time) {
	if len(k.queue) == 0 || k.asker.waiting {
		return
	}
	k.raft.SetNow(now)

	stale := k.host.MetadataStale()
	step := stepDone
	canceled := false
	decided := 0
	for _, q := range k.queue {
		if q.busy {
			break
		}
		if q.b.Mirrored {
			step = k.decideMirrored(now, q, stale)
		} else {
			step = k.decideKeyed(now, q, stale)
		}
		if step != stepDone {
			break
		}

		canceled = canceled || k.partition.Canceled(&q.b)
		q.closeLookup()
		decided++

		// A round ends with its last batch. The keys that it has won are staged by now, so other
		// partitions find them without the intents.
		if decided == len(k.queue) || k.queue[decided].round != k.asker.round {
			k.asker.endRound()
		}
	}
	k.queue = slices.Delete(k.queue, 0, decided)

	k.partition.Propose()
	if canceled {
		k.partition.EndCanceled()
	}

	// The queue is also empty if Raft has dropped the proposal.
	if len(k.queue) > 0 {
		k.startStep(now, step)
	}
}

// startStep starts what the first batch of the queue needs. Each step calls DecideQueued when it
// has ended.
func (k *State) startStep(now time.Time, step keyStep) {
	switch {
	case step == stepFlush && !k.flush.running:
		k.startFlush()
	case step == stepAsk:
		k.asker.startRound(now, k.queue)
	case step == stepPause:
		k.asker.startPause(k.queue[0])
	case k.working:
		// The steps below are jobs for the queue, of which only one runs at a time.
	case step == stepLookUp:
		k.startLookups()
	case step == stepRewrite:
		k.startRewrite(k.queue[0])
	case step == stepChecksums:
		k.startChecksums(k.queue[0])
	}
}

// failQueued responds to the undecided submissions of a replica that has gone offline.
func (k *State) failQueued() {
	if errors.Is(k.raft.Offline(), raftgroup.ErrStopped) {
		k.RejectQueued(raftgroup.ErrStopped)
		return
	}

	// ErrOffline for all would tell a client that the retry of a stored batch is not stored. An
	// offline replica finds no batch new, so each gets a response here.
	for _, q := range k.queue {
		k.partition.CheckNew(k.raft.Now(), q.arrived, &q.b, false)
		q.closeLookup()
	}
	k.queue = nil
	k.replaceAsker()
}

// RejectQueued responds to all undecided submissions with a retriable error, which must leave open
// whether a copy is stored. k may be nil.
func (k *State) RejectQueued(reason error) {
	if k == nil {
		return
	}

	for _, q := range k.queue {
		k.partition.RejectRetriable(&q.b, reason)
		q.closeLookup()
	}
	k.queue = nil
	k.replaceAsker()
}

// lookUpInMemory looks up the keys of q and returns true if that needs no job.
func (k *logKeys) lookUpInMemory(q *queued) bool {
	if !q.hasKeysOf(k.pending.Scheme()) {
		return false
	}

	q.closeLookup()
	q.lookup = k.index.NewLookup()
	if !q.lookup.TryInMemory(fingerprints(q.keys)) {
		q.closeLookup()
	}
	return q.lookup != nil
}

func fingerprints(keys *keyrules.Keys) []keyindex.Fingerprint {
	list := make([]keyindex.Fingerprint, len(keys.List))
	for i, key := range keys.List {
		list[i] = key.Fingerprint
	}
	return list
}

// lookupItem is one batch of a job. The job uses all of it but q.
type lookupItem struct {
	q      *queued
	keys   *keyrules.Keys // nil until the job has extracted them from data
	data   []byte
	header batch.Header
	lookup *keyindex.Lookup
	// The job sets one of these, unless it ends before the item.
	found   bool
	invalid error
}

// startLookups starts a job that looks up the keys of the queued batches, after extracting those
// that are absent or of another scheme.
func (k *State) startLookups() {
	index := k.index
	scheme := k.pending.Scheme()

	var items []lookupItem
	keys, copied := 0, 0
	for _, q := range k.queue {
		if keys >= maxLookupKeys || copied >= maxLookupBytes {
			break
		}
		if q.lookedUp(scheme) || q.invalid != nil || q.lookupFailed || q.b.Invalid {
			continue
		}

		q.closeLookup()
		item := lookupItem{q: q, header: q.b.Header, lookup: index.NewLookup()}
		if q.hasKeysOf(scheme) {
			item.keys = q.keys
			keys += len(q.keys.List)
		} else {
			item.data = bytes.Clone(q.b.Data)
			keys += int(min(item.header.Count, maxLookupKeys))
			copied += len(item.data)
			if scheme.TopicScope() {
				copied += int(item.header.Count) * keyrules.TopicKeyBytesMax
			}
		}

		// The lookup is the submission's already, so that a rejection closes it.
		q.busy = true
		q.lookup = item.lookup
		items = append(items, item)
	}

	// Extracting keys may mean decompressing, which must not hold up the workers for lookups.
	kind := JobLookup
	if copied > 0 {
		kind = JobRewrite
	}

	var err error
	job := func() { err = runLookups(items, scheme, k.host.KeyCodecs()) }
	k.runQueueJob(kind, job, func(now time.Time) {
		for _, item := range items {
			item.deliver()
		}
		if index == k.index { // or else a snapshot has replaced it, and the error means nothing
			k.checkKeyJob(now, err)
		}
	})
}

// runLookups does the work of a job up to the first failed lookup.
func runLookups(items []lookupItem, scheme *keyrules.Scheme, codecs *keyrules.Codecs) error {
	for i := range items {
		item := &items[i]
		if item.keys == nil {
			keys, err := scheme.ExtractBatch(codecs, item.data, item.header)
			item.data = nil
			if err != nil {
				item.invalid = fmt.Errorf("%w: %w", ErrKeyRecords, err)
				continue
			}
			item.keys = &keys
		}

		if err := item.lookup.Run(fingerprints(item.keys)); err != nil {
			return err
		}
		item.found = true
	}
	return nil
}

// deliver passes the result of the job to the submission.
func (item lookupItem) deliver() {
	q := item.q
	q.busy = false
	q.keys = item.keys
	q.invalid = item.invalid

	if !item.found {
		q.closeLookup()
		q.lookupFailed = item.invalid == nil
	}
}

// startRewrite starts a job that removes the records in q.dropped from the batch.
func (k *State) startRewrite(q *queued) {
	data := bytes.Clone(q.b.Data)
	header := q.b.Header
	dropped := q.dropped
	q.busy = true

	var err error
	job := func() { data, _, err = keyrules.Rewrite(k.host.KeyCodecs(), data, header, dropped, maxRewrittenBytes) }
	k.runQueueJob(JobRewrite, job, func(time.Time) {
		q.busy = false
		switch {
		case errors.Is(err, record.ErrNoRoom):
			q.invalid = fmt.Errorf("%w: more than %d bytes without its duplicates", ErrTooLarge, maxRewrittenBytes)
		case err != nil:
			q.invalid = fmt.Errorf("%w: %w", ErrKeyRecords, err)
		default:
			q.rewritten = data
		}
	})
}

// startChecksums starts a job that computes the checksums by which the batch is compared with the
// records that other partitions hold for its keys.
func (k *State) startChecksums(q *queued) {
	data := bytes.Clone(q.b.Data)
	header := q.b.Header
	requests := k.asker.round.MissingChecksums(q.keys.List, nil)
	q.busy = true

	var checksums keyrules.Checksums
	var err error
	job := func() { checksums, err = k.host.KeyCodecs().Checksums(data, header, requests) }
	k.runQueueJob(JobRewrite, job, func(time.Time) {
		q.busy = false
		q.checksums = checksums
		if err != nil {
			q.invalid = fmt.Errorf("%w: %w", ErrKeyRecords, err)
		}
	})
}

// runQueueJob runs job off the loop, then ended on it, and goes on with the queue.
func (k *State) runQueueJob(kind Job, job func(), ended func(now time.Time)) {
	k.working = true
	k.host.RunKeyJob(kind, func() {
		job()
		k.partition.Post(func(now time.Time) {
			k.working = false
			k.raft.SetNow(now)
			ended(now)
			k.DecideQueued(now)
		})
	})
}
