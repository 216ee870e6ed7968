package partition

import (
	"slices"
	"sort"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/txn"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// inFlightQueue holds this leader's staged and proposed entries, in log order, until their
// responses are released. It is the one place where a batch and its retries wait. An entry waits to
// be applied and, while this replica leads, to reach min.insync.replicas replicas. After a
// step-down, entries stay until they are applied or truncated; none is left when the replica serves
// again.
//
// Indexes and offsets ascend, and all proposed entries have the same term. Applied entries come
// first, then the other proposed entries (index set), then the staged ones.
//
// The queue is bounded: batches and retries by their charges (invariant 13), clock entries and
// the entries for idempotency keys and transactions because each goes with the decision on a batch,
// expire and evict entries because no two name the same producer, and the other entries because
// there is at most one of each kind.
type inFlightQueue struct {
	// queue[first:] holds the entries: queue[first:applied] are applied, queue[first:staged] are
	// proposed, and queue[first:onDisk] are known to be fsynced by this leader.
	queue                          []inFlight
	first, applied, onDisk, staged int
}

// inFlight is a batch, a keys frame or a command in the inFlightQueue.
type inFlight struct {
	index      seglog.Index // 0 while staged
	term       batch.Term
	base       batch.Offset // for a command, the offset of the next batch
	next       batch.Offset // offset after the last record; base for a command
	id         batch.Identity
	appendTime int64 // 0 without LogAppendTime
	response   response
	retries    []response
	// held is a batch's full size until it is applied, then submissionBytes while it is queued.
	held charge
	late *lateBatch // set once the batch's own submission is canceled
	// At most one of command and keysFrame is set, and neither for a batch.
	command   command
	keysFrame bool
	// keyed is set for a batch with a keys frame, and for a duplicates frame.
	keyed *keyedBatch
	// marker is set for a batch that ends a transaction.
	marker *txn.Marker
}

// addStaged adds an entry to the next proposal. If the slice is full and more than half consumed, the
// rest moves to the front, so that the queue of a partition that is never idle does not grow
// forever.
func (f *inFlightQueue) addStaged(b inFlight) {
	if len(f.queue) == cap(f.queue) && f.first > len(f.queue)/2 {
		n := copy(f.queue, f.queue[f.first:])
		clear(f.queue[n:])
		f.queue = f.queue[:n]
		f.applied, f.onDisk, f.staged, f.first = f.applied-f.first, f.onDisk-f.first, f.staged-f.first, 0
	}
	f.queue = append(f.queue, b)
}

// proposed records that Raft accepted all staged entries in term, starting at index first.
func (f *inFlightQueue) proposed(first seglog.Index, term batch.Term) {
	for ; f.staged < len(f.queue); f.staged++ {
		f.queue[f.staged].index, f.queue[f.staged].term = first, term
		first++
	}
}

// withdraw removes and returns the staged entries.
func (f *inFlightQueue) withdraw() []inFlight { return f.removeFrom(f.staged) }

// truncate removes and returns the unapplied proposed entries from index from on.
func (f *inFlightQueue) truncate(from seglog.Index) []inFlight {
	waiting := f.queue[f.applied:f.staged]
	at := f.applied + sort.Search(len(waiting), func(i int) bool { return waiting[i].index >= from })
	if at == f.staged {
		return nil
	}
	return f.removeFrom(at)
}

func (f *inFlightQueue) removeFrom(at int) []inFlight {
	truncated := slices.Clone(f.queue[at:])
	clear(f.queue[at:])
	f.queue = f.queue[:at]
	f.staged, f.onDisk = min(f.staged, at), min(f.onDisk, at)
	return truncated
}

// find returns the batch at base, or nil, and whether this leader has fsynced it.
func (f *inFlightQueue) find(base batch.Offset) (b *inFlight, onDisk bool) {
	waiting := f.queue[f.first:]
	i := sort.Search(len(waiting), func(i int) bool { return waiting[i].next > base })
	if i == len(waiting) || waiting[i].base != base {
		return nil, false
	}
	return &waiting[i], f.first+i < f.onDisk
}

// findDropped is find for a batch that had only duplicates, and so has no offset.
func (f *inFlightQueue) findDropped(id batch.Identity) (b *inFlight, onDisk bool) {
	for i := len(f.queue) - 1; i >= f.first; i-- {
		if b := &f.queue[i]; b.id == id && b.dropped() {
			return b, i < f.onDisk
		}
	}
	return nil, false
}

// isBatch reports whether the entry is a batch, or the duplicates frame that stands for one.
func (f *inFlight) isBatch() bool { return f.command == nil && !f.keysFrame }

// dropped reports whether the entry stands for a batch that had only duplicates.
func (f *inFlight) dropped() bool { return f.keyed != nil && f.next == f.base }

// markApplied marks an entry as applied and returns it. It returns nil for another leader's entry.
func (f *inFlightQueue) markApplied(index seglog.Index, term batch.Term) *inFlight {
	if f.applied == f.staged || f.queue[f.applied].index != index {
		return nil
	}
	landed := &f.queue[f.applied]
	invariant.Check(landed.term == term, "applied entry %d has term %d, but the entry in flight has term %d", index, term, landed.term)
	f.applied++
	return landed
}

// pop removes the oldest entry if it is applied and either is at most enough or has no waiters.
func (f *inFlightQueue) pop(enough seglog.Index) (inFlight, bool) {
	if f.first == f.applied || f.queue[f.first].index > enough && f.queue[f.first].awaited() {
		return inFlight{}, false
	}
	oldest := f.queue[f.first]
	f.queue[f.first] = inFlight{}
	f.first++
	f.onDisk = max(f.onDisk, f.first)
	if f.first == len(f.queue) {
		f.queue, f.first, f.applied, f.onDisk, f.staged = f.queue[:0], 0, 0, 0, 0
	}
	return oldest, true
}

// nextFlushed returns each entry up to end, the leader's last fsynced index, once. It returns nil
// when there are no more.
func (f *inFlightQueue) nextFlushed(end seglog.Index) *inFlight {
	if f.onDisk == f.staged || f.queue[f.onDisk].index > end {
		return nil
	}
	f.onDisk++
	return &f.queue[f.onDisk-1]
}

// awaited reports whether a response waits for the entry.
func (f *inFlight) awaited() bool {
	waits := false
	f.eachResponse(func(w *response) { waits = waits || w.done != nil })
	return waits
}

// eachUnapplied visits the unapplied entries in log order.
func (f *inFlightQueue) eachUnapplied(visit func(*inFlight)) {
	for i := range f.queue[f.applied:] {
		visit(&f.queue[f.applied+i])
	}
}

func (f *inFlightQueue) empty() bool { return f.first == len(f.queue) }
