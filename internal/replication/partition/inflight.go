package partition

import (
	"slices"
	"sort"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/txn"
	"github.com/oncemq/oncemq/internal/replication/keydedup"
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
// The queue is bounded: batches and retries by their charges (waiters.go), clock entries and
// the entries for idempotency keys and transactions because each goes with the decision on a batch,
// expire and evict entries because no two name the same producer, digests entries because no two
// name the same batch, share frames by the requests and locks that cause them, and the other entries
// because there is at most one of each kind.
type inFlightQueue struct {
	// queue[first:] holds the entries: queue[first:applied] are applied, and queue[first:staged] are
	// proposed.
	queue                  []inFlight
	first, applied, staged int
}

// inFlight is a batch, a keys frame or a command in the inFlightQueue.
type inFlight struct {
	index      raftid.Index // 0 while staged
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
	keyed *keydedup.Proposal
	// marker is set for a batch that ends a transaction.
	marker *txn.Marker
}

// addStaged appends an entry that is not proposed yet.
func (fq *inFlightQueue) addStaged(b inFlight) {
	// If the slice is full and more than half consumed, the rest moves to the front. The queue of a
	// partition that is never idle would otherwise grow forever.
	if len(fq.queue) == cap(fq.queue) && fq.first > len(fq.queue)/2 {
		n := copy(fq.queue, fq.queue[fq.first:])
		clear(fq.queue[n:])
		fq.queue = fq.queue[:n]

		fq.applied -= fq.first
		fq.staged -= fq.first
		fq.first = 0
	}

	fq.queue = append(fq.queue, b)
}

// proposed records that Raft accepted all staged entries in term, starting at index first.
func (fq *inFlightQueue) proposed(first raftid.Index, term batch.Term) {
	for ; fq.staged < len(fq.queue); fq.staged++ {
		fq.queue[fq.staged].index = first
		fq.queue[fq.staged].term = term
		first++
	}
}

// withdraw removes and returns the staged entries.
func (fq *inFlightQueue) withdraw() []inFlight { return fq.removeFrom(fq.staged) }

// truncate removes and returns the unapplied proposed entries from index from on.
func (fq *inFlightQueue) truncate(from raftid.Index) []inFlight {
	waiting := fq.queue[fq.applied:fq.staged]
	at := fq.applied + sort.Search(len(waiting), func(i int) bool { return waiting[i].index >= from })
	if at == fq.staged {
		return nil
	}
	return fq.removeFrom(at)
}

func (fq *inFlightQueue) removeFrom(at int) []inFlight {
	truncated := slices.Clone(fq.queue[at:])
	clear(fq.queue[at:])
	fq.queue = fq.queue[:at]

	fq.staged = min(fq.staged, at)
	return truncated
}

// find returns the batch at base, or nil, and whether it is applied.
func (fq *inFlightQueue) find(base batch.Offset) (b *inFlight, applied bool) {
	waiting := fq.queue[fq.first:]
	i := sort.Search(len(waiting), func(i int) bool { return waiting[i].next > base })
	if i == len(waiting) || waiting[i].base != base {
		return nil, false
	}
	return &waiting[i], fq.first+i < fq.applied
}

// findDropped is find for a batch that had only duplicates, and so has no offset.
func (fq *inFlightQueue) findDropped(id batch.Identity) (b *inFlight, applied bool) {
	for i := len(fq.queue) - 1; i >= fq.first; i-- {
		if b := &fq.queue[i]; b.id == id && b.dropped() {
			return b, i < fq.applied
		}
	}
	return nil, false
}

// isBatch reports whether the entry is a batch, or the duplicates frame that stands for one.
func (f *inFlight) isBatch() bool { return f.command == nil && !f.keysFrame }

// dropped reports whether the entry stands for a batch that had only duplicates.
func (f *inFlight) dropped() bool { return f.keyed != nil && f.next == f.base }

// markApplied marks an entry as applied and returns it. It returns nil for another leader's entry.
func (fq *inFlightQueue) markApplied(index raftid.Index, term batch.Term) *inFlight {
	if fq.applied == fq.staged || fq.queue[fq.applied].index != index {
		return nil
	}

	landed := &fq.queue[fq.applied]
	invariant.Check(landed.term == term, "applied entry %d has term %d, but the entry in flight has term %d",
		index, term, landed.term)
	fq.applied++
	return landed
}

// pop removes the oldest entry if it is applied and either is at most enough or has no waiters.
func (fq *inFlightQueue) pop(enough raftid.Index) (inFlight, bool) {
	if fq.first == fq.applied || fq.queue[fq.first].index > enough && fq.queue[fq.first].awaited() {
		return inFlight{}, false
	}

	oldest := fq.queue[fq.first]
	fq.queue[fq.first] = inFlight{}
	fq.first++

	// An empty queue starts again at the front of its slice.
	if fq.first == len(fq.queue) {
		*fq = inFlightQueue{queue: fq.queue[:0]}
	}
	return oldest, true
}

// awaited reports whether a response waits for the entry.
func (f *inFlight) awaited() bool {
	waits := false
	f.eachResponse(func(w *response) { waits = waits || w.done != nil })
	return waits
}

// eachUnapplied visits the unapplied entries in log order.
func (fq *inFlightQueue) eachUnapplied(visit func(*inFlight)) {
	for i := range fq.queue[fq.applied:] {
		visit(&fq.queue[fq.applied+i])
	}
}

func (fq *inFlightQueue) empty() bool { return fq.first == len(fq.queue) }
