package keydedup

import (
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/storage/keyindex"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// This file follows an accepted batch from its decision until it is applied.

// Accepted is what the keys make of a batch that is not rejected.
type Accepted struct {
	// Data is the batch without its duplicates, or nil if it has nothing else.
	Data []byte
	// Proposal is nil if the batch needs no frame.
	Proposal *Proposal

	// These are for the response, and partition.Ack describes them.
	Duplicates, Conflicts int32
	Originals             []wire.Original
	Outcomes              wire.Outcomes
	RejectsConflicts      bool

	digest keyrules.Digest
}

// Proposal is what a batch in flight does to the idempotency keys.
type Proposal struct {
	// Response is the offset that a batch with only duplicates is acknowledged with.
	Response batch.Offset

	added     []keyrules.Key
	uncharged int // see maxUnchargedBytes
	counts    keyrules.Counts
}

// DuplicatesEntry returns the entry that stands for a batch without Data.
func (a *Accepted) DuplicatesEntry(id batch.Identity) []byte {
	frame := keyrules.Duplicates{Identity: id, Response: a.Proposal.Response, Counts: a.Proposal.counts, Digest: a.digest}
	return frame.AppendTo(raftlog.EncodeCommand(seglog.KindDuplicates, nil))
}

// KeysEntry returns the entry that must directly precede a batch with a Proposal. It names the
// batch's offset and CRC, so Data must have its final header.
func (a *Accepted) KeysEntry() []byte {
	h, _ := batch.ParseHeader(a.Data)
	return keyrules.AppendKeys(raftlog.EncodeCommand(seglog.KindKeys, nil), h, a.Proposal.added, a.Proposal.counts, a.digest)
}

// accept describes a batch that is to be staged with the verdict v.
func (k *State) accept(q *queued, v *keyrules.Verdict) Accepted {
	b := &q.b
	a := Accepted{Duplicates: int32(len(v.Dropped)), Conflicts: v.Conflicts}
	if b.Source != nil && b.Source.Outcomes {
		a.Outcomes = wire.NewOutcomes(v.Dropped, v.Conflicting)
	}
	a.RejectsConflicts = len(a.Outcomes) > 0 && b.isolates() && k.rejectsConflicts(b)

	// The stored records alone will not show whether a later batch is a retry of this one.
	if b.Identity.ID >= 0 && v.Outcome != keyrules.AllNew {
		a.digest = q.keys.Digest(k.host.DigestKind())
	}

	var counts keyrules.Counts
	if k.host.ReplicatesKeyCounts() {
		counts = v.Counts(q.keys)
	}

	if v.Outcome == keyrules.DuplicatesOnly {
		a.Proposal = &Proposal{Response: v.Response, counts: counts}
		if b.unmixed() {
			a.Originals = v.Originals
		}
		return a
	}

	a.Data = b.Data
	if v.Outcome == keyrules.Mixed {
		a.Data = q.rewritten
	}
	if v.NeedsFrame() || counts.Unchecked > 0 {
		a.Proposal = &Proposal{added: v.Added, counts: counts, uncharged: max(len(a.Data)-len(b.Data), 0)}
		if extracted := q.keys != b.Keys; extracted {
			a.Proposal.uncharged += len(v.Added) * keyBytes
		}
	}
	return a
}

// AddPendingChange adds a staged settings entry to the pending state.
func (k *State) AddPendingChange(c keyrules.Change) { k.pending = withChange(k.pending, c) }

// AddPending adds a staged batch with the offsets from base to before next to the pending state, at
// the log time clock.
func (k *State) AddPending(p *Proposal, base, next batch.Offset, clock int64) {
	k.pending.Count(p.counts)
	if base == next { // it has only duplicates
		return
	}

	// Until the batch is applied, its keys are only in the head, which is lost with the proposal.
	k.pending.AddKeys(clock, len(p.added), next)
	if k.head == nil {
		k.head = spareHeads.Get().(map[keyindex.Fingerprint]headRow)
	}
	for _, key := range p.added {
		k.head[key.Fingerprint] = headRow{offset: base + batch.Offset(key.Delta), checksum: key.Checksum}
	}
	k.headPeak = max(k.headPeak, len(k.head))
	k.uncharged += p.uncharged
}

// RemovePending removes the keys of an applied batch, which ends before next, from the head.
func (k *State) RemovePending(p *Proposal, next batch.Offset) {
	for _, key := range p.added {
		if k.head[key.Fingerprint].offset < next { // or a later batch has added the key again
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

	k.uncharged -= p.uncharged
	p.added = nil // they are no longer charged
}
