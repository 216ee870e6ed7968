package dedupe

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// ErrUnknownRules means that a table or entry has a rules version that this build does not support.
var ErrUnknownRules = errors.New("unsupported rules version")

// Encoded sizes in bytes.
const (
	tableBytes     = 2 + 8 + 4 + 4 // rules, clock, floor, watermark count
	watermarkBytes = 4 + 4
	producerBytes  = 8 + 2 + 4 + 8 + 1 // excluding its batches
	batchBytes     = 4 + 4 + 8
	// Rules2 adds these.
	leaderStartBytes = 8
	runBytes         = 4 + 4 + 1 // with the flags
	extraBytes       = 8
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
	r := reader{what: "producer state", src: src}
	if !r.has(tableBytes) {
		return nil, r.fail("truncated header")
	}
	rules := r.u16()
	if !SupportsRules(rules) {
		return nil, fmt.Errorf("parse producer state with rules version %d: %w", rules, ErrUnknownRules)
	}

	t := New(rules, 0)
	t.clock = int64(r.u64())
	if t.clock < -1 {
		return nil, r.fail("invalid clock %d", t.clock)
	}
	if rules >= Rules2 {
		if !r.has(leaderStartBytes + 4 + 4) {
			return nil, r.fail("truncated header")
		}
		t.leaderStart = batch.Offset(r.u64())
		if t.leaderStart < 0 {
			return nil, r.fail("invalid leader start %d", t.leaderStart)
		}
	}

	t.watermarks.floor = r.u32()
	if err := t.parseWatermarks(&r); err != nil {
		return nil, err
	}
	if err := t.parseProducers(&r); err != nil {
		return nil, err
	}

	if r.at != len(src) {
		return nil, r.fail("%d trailing bytes", len(src)-r.at)
	}
	return t, nil
}

func (t *Table) parseWatermarks(r *reader) error {
	n := r.u32()
	if n > maxWatermarks || !r.has(int(n)*watermarkBytes+4) {
		return r.fail("invalid watermark count %d: limit is %d, %d bytes remain", n, maxWatermarks, len(r.src)-r.at)
	}

	t.watermarks.list = make([]watermark, n)
	for i := range t.watermarks.list {
		t.watermarks.list[i] = watermark{block: r.u32(), counter: r.u32()}
	}
	if err := t.watermarks.check(); err != nil {
		return r.fail("%w", err)
	}
	return nil
}

func (t *Table) parseProducers(r *reader) error {
	// The count is checked against the remaining bytes before it sizes an allocation.
	n := r.u32()
	if uint64(n) > uint64(len(r.src)-r.at)/(producerBytes+batchBytes) {
		return r.fail("invalid producer count %d: %d bytes remain", n, len(r.src)-r.at)
	}
	t.producers = newByID[producer](int(n))

	previous := batch.ProducerID(-1)
	for range n {
		if !r.has(producerBytes) {
			return r.fail("truncated producer")
		}
		id := batch.ProducerID(r.u64())
		if id <= previous {
			return r.fail("producer IDs not ascending: %d after %d", id, previous)
		}
		previous = id

		p, err := r.producer(id)
		if err == nil && t.rules >= Rules2 {
			err = t.parseRunAndExtras(r, id, &p)
		}
		if err != nil {
			return err
		}

		if err := t.check(id, &p); err != nil {
			return r.fail("%w", err)
		}
		*t.producers.add(id) = p
	}
	return nil
}

// parseRunAndExtras decodes the fields that Rules2 and Rules4 add to a producer.
func (t *Table) parseRunAndExtras(r *reader, id batch.ProducerID, p *producer) error {
	if !r.has(runBytes) {
		return r.fail("producer %d: truncated run", id)
	}
	p.run = run{length: r.u32(), recent: r.u32()}

	flags := r.src[r.at]
	r.at++
	p.dropped = flags &^ flagDigests >> 1
	if p.dropped>>p.n != 0 || flags&flagDigests != 0 && t.rules < Rules4 {
		return r.fail("producer %d: invalid flags %#x", id, flags)
	}

	// Extras that are truncated stay zero, and AppendTo never writes extras that are all zero.
	var x extras
	hasExtras := flags&flagExtras != 0
	if hasExtras && r.has(int(p.n)*extraBytes) {
		for i := range int(p.n) {
			x[int(p.n)-1-i] = int64(r.u64())
		}
	}
	if hasExtras && x == (extras{}) || !x.valid(p) {
		return r.fail("producer %d: invalid append times or responses", id)
	}
	t.setExtras(id, x)

	if flags&flagDigests != 0 {
		return t.parseDigests(r, id, p)
	}
	return nil
}

// parseDigests decodes the digests of a producer's window.
func (t *Table) parseDigests(r *reader, id batch.ProducerID, p *producer) error {
	if !r.has(int(p.n) * digestBytes) {
		return r.fail("producer %d: truncated digests", id)
	}

	var kept digests
	for i := range int(p.n) {
		*kept.of(p, i) = r.digest()
	}
	if kept == (digests{}) {
		return r.fail("producer %d: all digests are zero", id)
	}
	t.setDigests(id, kept)
	return nil
}

// reader decodes big-endian fields. Callers must check has before reading.
type reader struct {
	what string // name of the input, for errors
	src  []byte
	at   int
}

// has reports whether at least n bytes remain.
func (r *reader) has(n int) bool { return len(r.src)-r.at >= n }

func (r *reader) u16() uint16 { r.at += 2; return binary.BigEndian.Uint16(r.src[r.at-2:]) }
func (r *reader) u32() uint32 { r.at += 4; return binary.BigEndian.Uint32(r.src[r.at-4:]) }
func (r *reader) u64() uint64 { r.at += 8; return binary.BigEndian.Uint64(r.src[r.at-8:]) }

func (r *reader) digest() Digest {
	r.at += digestBytes
	return Digest(r.src[r.at-digestBytes:])
}

func (r *reader) fail(format string, args ...any) error {
	return fmt.Errorf("parse %s at byte %d: %w", r.what, r.at, fmt.Errorf(format, args...))
}

// producer decodes the fields after a producer's ID; the caller has checked has(producerBytes). It
// rejects only what the producer type cannot represent. Table.check validates the rest.
func (r *reader) producer(id batch.ProducerID) (producer, error) {
	p := producer{epoch: batch.Epoch(r.u16())}
	next := batch.Sequence(r.u32())
	p.clock = int64(r.u64())
	p.n = r.src[r.at]
	r.at++
	if p.n < 1 || p.n > windowMax || !r.has(int(p.n)*batchBytes) {
		return p, r.fail("producer %d: invalid batch count %d", id, p.n)
	}

	for i := range int(p.n) {
		first := batch.Sequence(r.u32())
		if i == 0 {
			p.first = first
		} else if first != p.firstOf(i) {
			return p, r.fail("producer %d: batch %d starts at sequence %d after %d", id, i, first, p.last[i-1])
		}
		p.last[i] = batch.Sequence(r.u32())
		p.base[i] = batch.Offset(r.u64())
	}

	if next != p.next() {
		return p, r.fail("producer %d: next sequence %d after %d", id, next, p.last[p.n-1])
	}
	return p, nil
}
