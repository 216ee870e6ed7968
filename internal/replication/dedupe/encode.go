package dedupe

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/oncemq/oncemq/internal/base/fields"
	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// ErrUnknownRules means that a table or entry has a rules version that this build does not support.
var ErrUnknownRules = errors.New("unsupported rules version")

var errTruncatedTable = errors.New("parse producer state: truncated")

// Encoded sizes in bytes.
const (
	tableBytes     = 2 + 8 + 4 + 4 // rules, clock, floor, watermark count
	watermarkBytes = 4 + 4
	producerBytes  = 8 + 2 + 4 + 8 + 1 // excluding its batches
	batchBytes     = 4 + 4 + 8
)

// A producer's flags, besides those of its dropped batches.
const (
	flagExtras  = 1 << 0
	flagDigests = 1 << 6
)

// AppendTo appends the table's canonical encoding to dst and returns the result. Equal tables give
// equal bytes. Integers are big-endian:
//
//	rules u16, clock i64 (-1: none), [leader start i64], floor u32
//	u32 count, watermarks ascending {producer ID block u32, highest counter u32}
//	u32 count, producers ascending {id i64, epoch i16, next sequence i32, clock i64, u8 count,
//	    batches oldest first {base sequence i32, last sequence i32, base offset i64},
//	    [run length u32, records under the newest leader u32, flags u8,
//	    if flag 0 is set: an append time i64 (0: none) per batch, oldest first,
//	    if flag 6 is set: a digest (0: none) per batch, oldest first]}
//
// Rules1 lacks the fields in brackets. Flag 1 + i means that batch i is dropped: its base offset is
// the last offset before it, and its response replaces the append time. Flag 0 is set if any append
// time or response is not 0, and flag 6 if any digest is not, which needs Rules4.
func (t *Table) AppendTo(dst []byte) []byte {
	dst = appendHeader(dst, t.rules, t.clock, t.leaderStart, &t.watermarks)
	dst = binary.BigEndian.AppendUint32(dst, uint32(t.producers.n))
	for _, e := range t.producers.ascending() {
		dst = e.value.appendTo(dst, e.id, t.rules, t.extrasOf(e.id), t.digestsOf(e.id))
	}
	return dst
}

// appendHeader appends everything that precedes the producer count.
func appendHeader(dst []byte, rules uint16, clock int64, leaderStart batch.Offset, m *expiryWatermarks) []byte {
	order := binary.BigEndian
	dst = order.AppendUint16(dst, rules)
	dst = order.AppendUint64(dst, uint64(clock))
	if rules >= Rules2 {
		dst = order.AppendUint64(dst, uint64(leaderStart))
	}

	dst = order.AppendUint32(dst, m.floor)
	dst = order.AppendUint32(dst, uint32(len(m.list)))
	for _, k := range m.list {
		dst = order.AppendUint32(dst, k.block)
		dst = order.AppendUint32(dst, k.counter)
	}
	return dst
}

func (p *producer) appendTo(dst []byte, id batch.ProducerID, rules uint16, x extras, kept digests) []byte {
	order := binary.BigEndian
	dst = order.AppendUint64(dst, uint64(id))
	dst = order.AppendUint16(dst, uint16(p.epoch))
	dst = order.AppendUint32(dst, uint32(p.next()))
	dst = order.AppendUint64(dst, uint64(p.clock))

	dst = append(dst, p.n)
	for k := range int(p.n) {
		dst = order.AppendUint32(dst, uint32(p.firstOf(k)))
		dst = order.AppendUint32(dst, uint32(p.last[k]))
		dst = order.AppendUint64(dst, uint64(p.base[k]))
	}
	if rules < Rules2 {
		return dst
	}

	dst = order.AppendUint32(dst, p.run.length)
	dst = order.AppendUint32(dst, p.run.recent)

	flags := len(dst)
	dst = append(dst, p.dropped<<1)
	if x != (extras{}) {
		dst[flags] |= flagExtras
		for k := range int(p.n) {
			dst = order.AppendUint64(dst, uint64(x.of(p, k)))
		}
	}
	if kept != (digests{}) {
		dst[flags] |= flagDigests
		for k := range int(p.n) {
			dst = append(dst, kept.of(p, k)[:]...)
		}
	}
	return dst
}

// Parse decodes all of src and rejects any input that AppendTo could not have produced. It does not
// retain src, and allocates in proportion to len(src) whatever the encoded counts say. The error
// wraps ErrUnknownRules if the rules version is unsupported.
func Parse(src []byte) (*Table, error) {
	if len(src) < tableBytes {
		return nil, errTruncatedTable
	}
	r := fields.NewReader(src)
	rules := r.Uint16()
	if !SupportsRules(rules) {
		return nil, fmt.Errorf("parse producer state with rules version %d: %w", rules, ErrUnknownRules)
	}

	t := New(rules, 0)
	err := t.parseHeader(r)
	if err == nil {
		err = t.parseProducers(r)
	}

	switch {
	case !r.Ok(): // err is then about the zeros that stand for the missing fields
		return nil, errTruncatedTable
	case err != nil:
		return nil, fmt.Errorf("parse producer state: %w", err)
	case !r.Done():
		return nil, fmt.Errorf("parse producer state: %d trailing bytes", len(r.Src))
	}
	return t, nil
}

// parseHeader decodes what lies between the rules version and the producer count.
func (t *Table) parseHeader(r *fields.Reader) error {
	t.clock = r.Int64()
	if t.rules >= Rules2 {
		t.leaderStart = batch.Offset(r.Int64())
	}
	if t.clock < -1 || t.leaderStart < 0 {
		return fmt.Errorf("invalid clock %d or leader start %d", t.clock, t.leaderStart)
	}

	t.watermarks.floor = r.Uint32()
	n := r.Count(watermarkBytes)
	if n > maxWatermarks {
		return fmt.Errorf("invalid watermark count %d: limit is %d", n, maxWatermarks)
	}

	t.watermarks.list = make([]watermark, n)
	for i := range t.watermarks.list {
		t.watermarks.list[i] = watermark{block: r.Uint32(), counter: r.Uint32()}
	}
	return t.watermarks.check()
}

func (t *Table) parseProducers(r *fields.Reader) error {
	n := r.Count(producerBytes + batchBytes)
	t.producers = newByID[producer](n)

	previous := batch.ProducerID(-1)
	for range n {
		id := batch.ProducerID(r.Int64())
		if id <= previous {
			return fmt.Errorf("producer IDs not ascending: %d after %d", id, previous)
		}
		previous = id

		p, err := parseProducer(r, id)
		if err == nil && t.rules >= Rules2 {
			err = t.parseRunAndExtras(r, id, &p)
		}
		if err == nil {
			err = t.check(id, &p)
		}
		if err != nil {
			return err
		}
		*t.producers.add(id) = p
	}
	return nil
}

// parseRunAndExtras decodes the fields that Rules2 and Rules4 add to a producer.
func (t *Table) parseRunAndExtras(r *fields.Reader, id batch.ProducerID, p *producer) error {
	p.run = run{length: r.Uint32(), recent: r.Uint32()}

	flags := r.Uint8()
	p.dropped = flags &^ flagDigests >> 1
	if p.dropped>>p.n != 0 || flags&flagDigests != 0 && t.rules < Rules4 {
		return fmt.Errorf("producer %d: invalid flags %#x", id, flags)
	}

	// AppendTo never writes extras that are all zero.
	var x extras
	hasExtras := flags&flagExtras != 0
	if hasExtras {
		for i := range int(p.n) {
			x[int(p.n)-1-i] = r.Int64()
		}
	}
	if hasExtras && x == (extras{}) || !x.valid(p) {
		return fmt.Errorf("producer %d: invalid append times or responses", id)
	}
	t.setExtras(id, x)

	if flags&flagDigests != 0 {
		return t.parseDigests(r, id, p)
	}
	return nil
}

// parseDigests decodes the digests of a producer's window.
func (t *Table) parseDigests(r *fields.Reader, id batch.ProducerID, p *producer) error {
	var kept digests
	for i := range int(p.n) {
		r.Fill(kept.of(p, i)[:])
	}
	if kept == (digests{}) {
		return fmt.Errorf("producer %d: all digests are zero", id)
	}
	t.setDigests(id, kept)
	return nil
}

// parseProducer decodes the fields after a producer's ID. It rejects only what the producer type
// cannot represent. Table.check validates the rest.
func parseProducer(r *fields.Reader, id batch.ProducerID) (producer, error) {
	p := producer{epoch: batch.Epoch(r.Uint16())}
	next := batch.Sequence(r.Uint32())
	p.clock = r.Int64()
	p.n = r.Uint8()
	if p.n < 1 || p.n > windowMax {
		return p, fmt.Errorf("producer %d: invalid batch count %d", id, p.n)
	}

	for i := range int(p.n) {
		first := batch.Sequence(r.Uint32())
		if i == 0 {
			p.first = first
		} else if first != p.firstOf(i) {
			return p, fmt.Errorf("producer %d: batch %d starts at sequence %d after %d", id, i, first, p.last[i-1])
		}
		p.last[i] = batch.Sequence(r.Uint32())
		p.base[i] = batch.Offset(r.Uint64())
	}

	if next != p.next() {
		return p, fmt.Errorf("producer %d: next sequence %d after %d", id, next, p.last[p.n-1])
	}
	return p, nil
}
