package sharefetch

import (
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/share"
	"github.com/oncemq/oncemq/internal/replication/txnstate"
)

// rangesMax limits description.records. A compacted batch can have a range for every record.
const rangesMax = 4096

// description says which offsets of a turn have records to deliver. It is built batch by batch, and a
// copy of it can be restored to take a batch back.
//
// A read returns the first batch that ends at or above its offset, and leaves out none after that. So
// the offsets before and between its batches are gaps too. A turn counts offsets, not records, so its
// last range goes on for as long as the read does, until the description has the wanted records.
type description struct {
	turn share.Ranges
	// wanted is the number of records up to which the description goes beyond the turn. With toBatchEnd
	// it then includes the rest of the batch.
	wanted     int64
	toBatchEnd bool
	// hasher is nil unless the turn asks for keys.
	hasher *share.KeyHasher

	// The offsets of the turn below next are described. rest is the end of turn, and never empty.
	next batch.Offset
	rest share.Ranges
	// ended means that no further batch may be added.
	ended bool

	// None of records spans two batches. count is the number of their offsets, which keys follows.
	records share.Ranges
	count   int64
	keys    []share.KeyHash
	// undecodable has the offsets at which the description has ended for lack of their keys.
	undecodable share.Range

	offsets share.Ranges // reused by open
}

// newDescription returns the empty description of a turn. With a secret, it has the keys of the records,
// and only gaps beyond the turn.
func newDescription(turn share.Ranges, secret share.Secret, wanted int, toBatchEnd bool) description {
	d := description{turn: turn, next: turn[0].First, rest: turn}
	if secret.Exists() {
		d.hasher = secret.Hasher()
	} else {
		d.wanted = int64(wanted)
		d.toBatchEnd = toBatchEnd
	}
	return d
}

// end returns the offset after the turn.
func (d *description) end() batch.Offset { return d.turn[len(d.turn)-1].Next }

// complete reports whether no further read is needed or allowed.
func (d *description) complete() bool { return d.ended || d.next >= d.end() }

// beginRead returns the next offsets of the turn. The batches that follow must come from their first.
func (d *description) beginRead() share.Range {
	d.next = max(d.next, d.rest[0].First)
	return share.Range{First: d.next, Next: d.rest[0].Next}
}

// read returns the described offsets. Those outside records are gaps, which the leader finishes.
func (d *description) read() share.Ranges {
	return appendOffsets(nil, d.turn, share.Range{Next: d.next})
}

// appendOffsets appends the parts of ranges that are within bounds, as if the last range had no end.
func appendOffsets(dst, ranges share.Ranges, bounds share.Range) share.Ranges {
	for i, r := range ranges {
		if r.First >= bounds.Next {
			break
		}
		if i == len(ranges)-1 {
			r.Next = bounds.Next
		}
		if r = r.Within(bounds); r.Len() > 0 {
			dst = append(dst, r)
		}
	}
	return dst
}

// open begins with the next batch of a read, and reports whether add or fail must follow. Otherwise the
// batch has no record that is needed.
func (d *description) open(h batch.Header, aborted bool) bool {
	if h.NextOffset() <= d.next { // the offsets do not ascend, so the rest proves nothing
		d.ended = true
		return false
	}

	d.offsets = appendOffsets(d.offsets[:0], d.rest, share.Range{First: max(h.BaseOffset, d.next), Next: h.NextOffset()})
	switch {
	case aborted || h.Control() || h.Count == 0 || len(d.offsets) == 0:
		d.advance(h.NextOffset())
	case d.limit(d.offsets[0].First) == d.offsets[0].First:
		d.endAt(d.offsets[0].First)
	default:
		return true
	}
	return false
}

// limit returns the offset up to which a run of records may be added.
func (d *description) limit(first batch.Offset) batch.Offset {
	if len(d.records) == rangesMax {
		return first
	}
	return max(d.end(), first+batch.Offset(max(d.wanted-d.count, 0)))
}

// needsRecords reports whether the header of a batch is too little to describe it.
func (d *description) needsRecords(h batch.Header) bool { return d.hasher != nil || h.HasGaps() }

// add describes the open batch, and returns the records that it has added. If content is nil, every
// offset counts as a record.
func (d *description) add(h batch.Header, content *decoded) share.Ranges {
	before := len(d.records)
	d.addOffsets(content)
	if !d.ended {
		d.advance(h.NextOffset())
	}

	added := d.records[before:]
	if d.hasher != nil {
		for r := range content.records(added) {
			d.keys = append(d.keys, d.hasher.Hash(r.Key))
		}
	}
	return added
}

func (d *description) addOffsets(content *decoded) {
	for _, offsets := range d.offsets {
		if content == nil || !content.header.HasGaps() {
			if !d.addRun(offsets) {
				return
			}
			continue
		}

		for run := range content.runs(offsets) {
			if !d.addRun(run) {
				return
			}
		}
	}
}

// addRun adds consecutive records of a batch, and returns false if the description ends among them.
func (d *description) addRun(run share.Range) bool {
	if limit := d.limit(run.First); limit < run.Next && (!d.toBatchEnd || len(d.records) == rangesMax) {
		run.Next = limit
		d.endAt(limit)
	}

	if run.Len() > 0 {
		d.records = append(d.records, run)
		d.count += run.Len()
	}
	return !d.ended
}

// fail ends the description before the open batch, whose keys cannot be decoded.
func (d *description) fail() {
	d.undecodable = d.offsets[0].Within(share.Range{Next: d.end()})
	d.endAt(d.undecodable.First)
}

func (d *description) advance(next batch.Offset) {
	d.next = next
	for len(d.rest) > 1 && d.rest[0].Next <= next {
		d.rest = d.rest[1:]
	}
}

func (d *description) endAt(next batch.Offset) {
	d.advance(next)
	d.ended = true
}

// abortedTransactions follows the aborted transactions through a read, as a consumer does.
type abortedTransactions struct {
	listed []txnstate.Listed // those that have not begun
	open   map[batch.ProducerID]bool
}

// contain reports whether the next batch of the read belongs to an aborted transaction.
func (t *abortedTransactions) contain(h batch.Header) bool {
	for ; len(t.listed) > 0 && t.listed[0].FirstOffset <= h.BaseOffset; t.listed = t.listed[1:] {
		if t.open == nil {
			t.open = make(map[batch.ProducerID]bool)
		}
		t.open[t.listed[0].ProducerID] = true
	}

	aborted := h.Transactional() && t.open[h.ProducerID]
	if aborted && h.Control() {
		delete(t.open, h.ProducerID)
	}
	return aborted
}
