package dedupe

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"math"
	"slices"

	"github.com/oncemq/oncemq/internal/base/fields"
	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// Digest stands for the records of a batch in a window once the log no longer has them. This
// package only keeps it, for as long as the batch is in the window. The zero value means none.
type Digest [digestBytes]byte

// MaxDigestsPerEntry is the most batches that one digests entry may list (168 KiB).
const MaxDigestsPerEntry = 4096

// Encoded sizes in bytes.
const (
	digestBytes      = 16
	batchDigestBytes = 8 + 2 + 4 + 4 + 8 + digestBytes
)

// BatchDigest is an element of a digests entry.
type BatchDigest struct {
	Identity batch.Identity
	// Last is the Decision.Last of the batch. It tells the batch from one that has the same identity,
	// and was stored after its producer had expired.
	Last   batch.Offset
	Digest Digest
}

// digests holds the digests of a producer's window, newest batch first. A Table keeps them apart
// from its producers, so that only a producer whose batches were removed takes the memory.
type digests [windowMax]Digest

// advance makes room for the batch that p has just recorded.
func (x *digests) advance(p *producer) {
	copy(x[1:], x[:])
	x[0] = Digest{}
	clear(x[p.n:])
}

// of returns the digest of batch i of p's window; 0 is the oldest.
func (x *digests) of(p *producer, i int) *Digest { return &x[int(p.n)-1-i] }

// identity returns the identity of batch i of producer id.
func (p *producer) identity(id batch.ProducerID, i int) batch.Identity {
	return batch.Identity{ID: id, Epoch: p.epoch, First: p.firstOf(i), Last: p.last[i]}
}

// position returns the place in the window of the batch with an identity and a last offset, or -1.
// p may be nil.
func (p *producer) position(s batch.Identity, last batch.Offset) int {
	for i := 0; p != nil && i < int(p.n); i++ {
		if p.identity(s.ID, i) == s && p.lastOffset(i) == last {
			return i
		}
	}
	return -1
}

func (t *Table) digestsOf(id batch.ProducerID) digests {
	if x := t.digests.get(id); x != nil {
		return *x
	}
	return digests{}
}

func (t *Table) setDigests(id batch.ProducerID, x digests) { setSparse(&t.digests, id, x) }

// DigestedProducers returns the number of producers that have a digest in their window.
func (t *Table) DigestedProducers() int { return t.digests.n }

// KeepDigests applies a digests entry. It ignores the batches that are in no window.
//
// Only Rules4 has digests, so a table that has lost its rules entry switches to it.
func (t *Table) KeepDigests(list []BatchDigest) {
	t.rules = max(t.rules, Rules4)

	for _, b := range list {
		p := t.producers.get(b.Identity.ID)
		if i := p.position(b.Identity, b.Last); i >= 0 {
			x := t.digestsOf(b.Identity.ID)
			*x.of(p, i) = b.Digest
			t.setDigests(b.Identity.ID, x)
		}
	}
}

// Digest returns the digest of the batch with the identity s and the Decision.Last last, which is
// zero if it has none. ok is false if the batch is in no window.
func (t *Table) Digest(s batch.Identity, last batch.Offset) (_ Digest, ok bool) {
	p := t.producers.get(s.ID)
	i := p.position(s, last)
	if i < 0 {
		return Digest{}, false
	}
	x := t.digestsOf(s.ID)
	return *x.of(p, i), true
}

// Digest is like Table.Digest but includes pending proposals.
func (ps *PendingState) Digest(s batch.Identity, last batch.Offset) (_ Digest, ok bool) {
	p := ps.overlay.get(s.ID)
	if p == nil {
		return ps.table.Digest(s, last)
	}

	i := p.position(s, last)
	if i < 0 {
		return Digest{}, false
	}
	return *p.digests.of(&p.producer, i), true
}

// KeepDigests adds a proposed digests entry. Each of its batches must be in a window.
func (ps *PendingState) KeepDigests(list []BatchDigest) {
	ps.SetRules(Rules4)

	for _, b := range list {
		known := ps.find(b.Identity)
		i := known.position(b.Identity, b.Last)
		if i < 0 {
			invariant.Bug("keep the digest of a batch that is in no window: %+v", b.Identity)
		}

		p := ps.overlaid(b.Identity.ID, known)
		*p.digests.of(&p.producer, i) = b.Digest
		p.pending++
	}
}

// DigestsApplied must be called with the list of the oldest pending digests entry after that entry
// is applied to the table.
func (ps *PendingState) DigestsApplied(list []BatchDigest) {
	for _, b := range list {
		p := ps.overlay.get(b.Identity.ID)
		if p == nil {
			invariant.Bug("applied a digest that was not proposed: %+v", b.Identity)
		}

		// A scan for idle producers skips the overlay, although this producer may be the oldest.
		ps.oldest = min(ps.oldest, p.clock)
		ps.applied(b.Identity.ID, p)
	}
}

// WithoutDigest returns up to limit applied batches that lie below an offset, are in a window, and
// have neither an applied nor a proposed digest. They are ordered by producer ID, and then by age.
// A dropped batch lies at the last offset before its entry. WithoutDigest visits every producer.
func (ps *PendingState) WithoutDigest(below batch.Offset, limit int) []batch.Identity {
	var found []batch.Identity
	bound := batch.ProducerID(math.MaxInt64) // higher IDs cannot make the limit

	for id, p := range ps.table.producers.all {
		for i := 0; id <= bound && i < int(p.n) && p.base[i] < below; i++ {
			s := p.identity(id, i)
			if digest, ok := ps.Digest(s, p.lastOffset(i)); ok && digest == (Digest{}) {
				found = append(found, s)
			}
		}

		// Cutting the list back now and then keeps it small, however many batches qualify.
		if len(found) >= 2*limit {
			found = lowestProducers(found, limit)
			bound = found[limit-1].ID
		}
	}
	return lowestProducers(found, limit)
}

// lowestProducers sorts batches by producer ID, and returns at most the first limit.
func lowestProducers(list []batch.Identity, limit int) []batch.Identity {
	slices.SortStableFunc(list, func(a, b batch.Identity) int { return cmp.Compare(a.ID, b.ID) })
	return list[:min(limit, len(list))]
}

// AppendDigests appends the payload of a digests entry to dst and returns the result. The list must
// have 1 to MaxDigestsPerEntry batches. The encoding is big-endian, in list order: {id i64, epoch
// i16, first sequence i32, last sequence i32, last offset i64, digest}.
func AppendDigests(dst []byte, list []BatchDigest) []byte {
	if len(list) < 1 || len(list) > MaxDigestsPerEntry {
		invariant.Bug("digests entry with %d batches, must be 1 to %d", len(list), MaxDigestsPerEntry)
	}

	order := binary.BigEndian
	for _, b := range list {
		dst = order.AppendUint64(dst, uint64(b.Identity.ID))
		dst = order.AppendUint16(dst, uint16(b.Identity.Epoch))
		dst = order.AppendUint32(dst, uint32(b.Identity.First))
		dst = order.AppendUint32(dst, uint32(b.Identity.Last))
		dst = order.AppendUint64(dst, uint64(b.Last))
		dst = append(dst, b.Digest[:]...)
	}
	return dst
}

// ParseDigests decodes all of src as written by AppendDigests. It rejects an out-of-range length,
// negative fields and a zero digest. It does not retain src.
func ParseDigests(src []byte) ([]BatchDigest, error) {
	r := fields.NewReader(src)
	n := len(src) / batchDigestBytes
	if n < 1 || n > MaxDigestsPerEntry || len(src)%batchDigestBytes != 0 {
		return nil, fmt.Errorf("parse digests: invalid length %d", len(src))
	}

	list := make([]BatchDigest, n)
	for i := range list {
		s := batch.Identity{
			ID:    batch.ProducerID(r.Uint64()),
			Epoch: batch.Epoch(r.Uint16()),
			First: batch.Sequence(r.Uint32()),
			Last:  batch.Sequence(r.Uint32()),
		}
		b := BatchDigest{Identity: s, Last: batch.Offset(r.Uint64())}
		r.Fill(b.Digest[:])
		if s.ID < 0 || s.Epoch < 0 || s.First < 0 || s.Last < 0 || b.Last < -1 || b.Digest == (Digest{}) {
			return nil, fmt.Errorf("parse digests: invalid batch %+v", b)
		}
		list[i] = b
	}
	return list, nil
}
