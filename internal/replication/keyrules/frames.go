package keyrules

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/gaps"
	"github.com/oncemq/oncemq/internal/storage/keyindex"
)

// All encodings of the package are big-endian.
var order = binary.BigEndian

// Encoded sizes in bytes.
const (
	changeBytes     = 8 + 8 + 32 + 3 + 3*8 + 1 // up to the header name
	partitionsBytes = 4
	keysHeaderBytes = 1 + 8 + 4
	duplicatesBytes = 8 + 2 + 4 + 4 + 8
)

// Flags in the byte that holds By. Logs have them from cluster version 3.
const (
	flagIgnoreCase = 0x40
	flagTopicScope = 0x80
)

// flagHashed is in the same byte, and needs cluster version 4.
const flagHashed = 0x20

// flagLearned is in the same byte, and needs cluster version 5. No snapshot has it.
const flagLearned = keyindex.LearnedFlag

// flagLearning is in the same byte, and needs cluster version 6.
const flagLearning = 0x08

// AppendTo appends the payload of a settings entry to dst and returns the result:
//
//	revision u64, floor i64, secret [32], by and flags u8, missing u8, conflict u8,
//	window i64 (ms), minimum window i64 (ms), keys max i64, u8 length, header name,
//	with flagTopicScope: partitions i32, with flagLearned: Learned
func (c Change) AppendTo(dst []byte) []byte {
	s := c.Settings.canonical()
	dst = order.AppendUint64(dst, c.Revision)
	dst = order.AppendUint64(dst, uint64(c.Floor))
	dst = append(dst, c.Secret[:]...)

	by := byte(s.By)
	if s.IgnoreCase {
		by |= flagIgnoreCase
	}
	if s.Partitions > 0 {
		by |= flagTopicScope
	}
	if s.Hashed {
		by |= flagHashed
	}
	if c.Learning {
		by |= flagLearning
	}
	if c.Learned != nil {
		by |= flagLearned
	}
	dst = append(dst, by, byte(s.Missing), byte(s.Conflict))

	dst = order.AppendUint64(dst, uint64(s.Window.Milliseconds()))
	dst = order.AppendUint64(dst, uint64(s.WindowMin.Milliseconds()))
	dst = order.AppendUint64(dst, uint64(s.KeysMax))

	dst = append(dst, byte(len(s.Header)))
	dst = append(dst, s.Header...)
	if s.Partitions > 0 {
		dst = order.AppendUint32(dst, uint32(s.Partitions))
	}
	if c.Learned != nil {
		dst = c.Learned.appendTo(dst)
	}
	return dst
}

// ParseChange decodes all of b and rejects any input that Change.AppendTo could not have produced
// from valid settings. It does not retain b.
func ParseChange(b []byte) (Change, error) {
	c, rest, err := cutChange(b)
	switch {
	case err == nil && hasLearned(b):
		c.Learned, err = parseLearned(c, rest)
	case err == nil && len(rest) > 0:
		err = fmt.Errorf("parse key settings: %d trailing bytes", len(rest))
	}
	if err != nil {
		return Change{}, err
	}
	return c, nil
}

func hasLearned(change []byte) bool { return change[keyindex.LearnedFlagAt]&flagLearned != 0 }

// cutChange decodes the Change at the start of b, up to its Learned.
func cutChange(b []byte) (c Change, rest []byte, err error) {
	if len(b) < changeBytes || len(b) < changeBytes+int(b[changeBytes-1]) {
		return Change{}, nil, fmt.Errorf("parse key settings: truncated at %d bytes", len(b))
	}
	end := changeBytes + int(b[changeBytes-1])

	milliseconds := func(b []byte) time.Duration { // too large a value stays too large
		return time.Duration(min(order.Uint64(b), math.MaxUint32)) * time.Millisecond
	}
	c = Change{
		Revision: order.Uint64(b),
		Floor:    batch.Offset(order.Uint64(b[8:])),
		Secret:   Secret(b[16:]),
		Learning: b[48]&flagLearning != 0,
		Settings: Settings{
			By:         By(b[48] &^ (flagIgnoreCase | flagTopicScope | flagHashed | flagLearned | flagLearning)),
			Missing:    Missing(b[49]),
			Conflict:   Conflict(b[50]),
			Window:     milliseconds(b[51:]),
			WindowMin:  milliseconds(b[59:]),
			KeysMax:    int64(order.Uint64(b[67:])),
			Header:     string(b[changeBytes:end]),
			IgnoreCase: b[48]&flagIgnoreCase != 0,
			Hashed:     b[48]&flagHashed != 0,
		},
	}

	if b[48]&flagTopicScope != 0 {
		if len(b) < end+partitionsBytes || order.Uint32(b[end:]) == 0 {
			return Change{}, nil, errors.New("parse key settings: dedup.scope=topic without a partition count")
		}
		c.Settings.Partitions = int32(order.Uint32(b[end:]))
		end += partitionsBytes
	}

	if err := c.Settings.Check(); err != nil {
		return Change{}, nil, fmt.Errorf("parse key settings: %w", err)
	}
	if c.Floor < 0 || c.Settings != c.Settings.canonical() || c.Learning && !c.Settings.Enabled() {
		return Change{}, nil, fmt.Errorf("parse key settings: floor %d is negative, or the settings are not canonical",
			c.Floor)
	}
	return c, b[end:], nil
}

// Flags of a keys frame.
const (
	flagGaps   = 1 // the batch has fewer records than offsets
	flagCounts = 2
	flagDigest = 4
)

// AppendKeys appends the payload of the keys frame for the batch with header h to dst, and returns
// the result. The batch must be as it will be stored, with its offset and timestamps. added is
// Verdict.Added. counts must be zero below cluster version 3. A zero digest is left out.
//
//	flags u8, the batch's base offset i64 and CRC u32, with flagCounts: four counts i64,
//	with flagDigest: digest [16], keys by offset {fingerprint [16], checksum u32, offset delta i32}
func AppendKeys(dst []byte, h batch.Header, added []Key, counts Counts, digest Digest) []byte {
	if len(added) > min(MaxKeysPerBatch, int(h.Count)) {
		invariant.Bug("keys frame with %d keys for %d records", len(added), h.Count)
	}

	var flags byte
	if h.HasGaps() {
		flags = flagGaps
	}
	if counts.size() > 0 {
		flags |= flagCounts
	}
	if digest != (Digest{}) {
		flags |= flagDigest
	}

	dst = slices.Grow(dst, keysHeaderBytes+counts.size()+len(digest)+len(added)*keyBytes)
	dst = append(dst, flags)
	dst = order.AppendUint64(dst, uint64(h.BaseOffset))
	dst = order.AppendUint32(dst, h.CRC)
	dst = counts.appendTo(dst)
	dst = digest.appendTo(dst)
	for i := range added {
		dst = added[i].appendTo(dst)
	}
	return dst
}

func (k *Key) appendTo(dst []byte) []byte {
	dst = append(dst, k.Fingerprint[:]...)
	dst = order.AppendUint32(dst, k.Checksum)
	return order.AppendUint32(dst, uint32(k.Delta))
}

// KeysFrame is a validated keys frame. It takes effect only if the next entry is its batch.
type KeysFrame struct {
	Counts Counts
	// Digest is zero unless the batch has a producer ID and has lost duplicates.
	Digest Digest

	offsetGaps bool
	base       batch.Offset
	crc        uint32
	lastDelta  int32  // -1 without keys
	keys       []byte // encoded
}

// ParseKeys validates all of b as written by AppendKeys. The result aliases b.
func ParseKeys(b []byte) (KeysFrame, error) {
	countsEnd := keysHeaderBytes
	if len(b) > 0 && b[0]&flagCounts != 0 {
		countsEnd += countsBytes
	}
	start := countsEnd
	if len(b) > 0 && b[0]&flagDigest != 0 {
		start += digestBytes
	}
	if n := len(b) - start; n < 0 || n > MaxKeysPerBatch*keyBytes || n%keyBytes != 0 {
		return KeysFrame{}, fmt.Errorf("parse keys frame: invalid length %d", len(b))
	}

	counts, countsErr := parseCounts(b[keysHeaderBytes:countsEnd])
	digest, digestErr := parseDigest(b[countsEnd:start])
	if err := cmp.Or(countsErr, digestErr); err != nil {
		return KeysFrame{}, fmt.Errorf("parse keys frame: %w", err)
	}

	f := KeysFrame{
		Counts:     counts,
		Digest:     digest,
		offsetGaps: b[0]&flagGaps != 0,
		base:       batch.Offset(order.Uint64(b[1:])),
		crc:        order.Uint32(b[9:]),
		lastDelta:  -1,
		keys:       b[start:],
	}
	if b[0]&^(flagGaps|flagCounts|flagDigest) != 0 || f.base < 0 || f.base > batch.MaxBaseOffset {
		return KeysFrame{}, fmt.Errorf("parse keys frame: invalid flags %#x or base offset %d", b[0], f.base)
	}

	for key := range slices.Chunk(f.keys, keyBytes) {
		delta := int32(order.Uint32(key[20:]))
		if delta <= f.lastDelta {
			return KeysFrame{}, fmt.Errorf("parse keys frame: offset delta %d after %d", delta, f.lastDelta)
		}
		f.lastDelta = delta
	}
	return f, nil
}

// Len returns the number of keys.
func (f KeysFrame) Len() int { return len(f.keys) / keyBytes }

// Belongs reports whether the frame was written for the batch with header h.
func (f KeysFrame) Belongs(h batch.Header) bool {
	return f.base == h.BaseOffset && f.crc == h.CRC && f.offsetGaps == h.HasGaps() &&
		f.lastDelta <= h.LastOffsetDelta && f.Len() <= int(h.Count)
}

// Dropped returns the offsets of the duplicates that were dropped from the frame's batch, which has
// the header h. It returns none if a record of the batch has no key, because the frame then lacks
// that record's offset.
func (f KeysFrame) Dropped(h batch.Header) (dropped []gaps.Range) {
	if !f.offsetGaps || !f.Belongs(h) || f.Len() != int(h.Count) {
		return nil
	}

	next := f.base
	skipTo := func(offset batch.Offset) {
		if offset > next {
			dropped = append(dropped, gaps.Range{First: next, Next: offset})
		}
		next = offset + 1
	}
	for key := range slices.Chunk(f.keys, keyBytes) {
		skipTo(f.base + batch.Offset(order.Uint32(key[20:])))
	}
	skipTo(h.NextOffset())
	return dropped
}

// AppendRows appends the frame's keys to dst, by ascending offset, and returns the result.
func (f KeysFrame) AppendRows(dst []keyindex.Row) []keyindex.Row {
	dst = slices.Grow(dst, f.Len())
	for key := range slices.Chunk(f.keys, keyBytes) {
		dst = append(dst, keyindex.Row{
			Fingerprint: keyindex.Fingerprint(key),
			Checksum:    order.Uint32(key[16:]),
			Offset:      f.base + batch.Offset(order.Uint32(key[20:])),
		})
	}
	return dst
}

// AppendFrameRows appends the rows of a keys frame's payload to dst, unless the frame is invalid or
// was not written for the batch with header h. It is the offlinelog.KeyRows of repairs and restores.
func AppendFrameRows(dst []keyindex.Row, payload []byte, h batch.Header) []keyindex.Row {
	if f, err := ParseKeys(payload); err == nil && f.Belongs(h) {
		return f.AppendRows(dst)
	}
	return dst
}

// Duplicates is the payload of the frame that stands for a batch of duplicates only. It advances
// the producer's sequence and takes no offset. A batch without a producer ID gets one too, so that
// its response waits for an entry behind the originals.
type Duplicates struct {
	Identity batch.Identity
	// Response is Verdict.Response.
	Response batch.Offset
	// Counts is zero below cluster version 3, and in the frames that accept-loss writes.
	Counts Counts
	// Digest is zero without Settings.Hashed or a producer ID, and in those frames too.
	Digest Digest
}

// AppendTo appends the payload to dst and returns the result:
//
//	producer ID i64, epoch i16, first and last sequence i32 (all -1: none), response i64,
//	unless all are 0: four counts i64, unless it is zero: digest [16]
func (d Duplicates) AppendTo(dst []byte) []byte {
	dst = order.AppendUint64(dst, uint64(d.Identity.ID))
	dst = order.AppendUint16(dst, uint16(d.Identity.Epoch))
	dst = order.AppendUint32(dst, uint32(d.Identity.First))
	dst = order.AppendUint32(dst, uint32(d.Identity.Last))
	dst = order.AppendUint64(dst, uint64(d.Response))
	return d.Digest.appendTo(d.Counts.appendTo(dst))
}

// ParseDuplicates decodes all of b as written by Duplicates.AppendTo.
func ParseDuplicates(b []byte) (Duplicates, error) {
	if len(b) < duplicatesBytes {
		return Duplicates{}, fmt.Errorf("parse duplicates frame: invalid length %d", len(b))
	}

	// The two optional parts have different sizes, so the length tells which are present.
	countsEnd := len(b) - (len(b)-duplicatesBytes)%countsBytes
	counts, countsErr := parseCounts(b[duplicatesBytes:countsEnd])
	digest, digestErr := parseDigest(b[countsEnd:])
	if err := cmp.Or(countsErr, digestErr); err != nil {
		return Duplicates{}, fmt.Errorf("parse duplicates frame: %w", err)
	}

	id := batch.Identity{
		ID:    batch.ProducerID(order.Uint64(b)),
		Epoch: batch.Epoch(order.Uint16(b[8:])),
		First: batch.Sequence(order.Uint32(b[10:])),
		Last:  batch.Sequence(order.Uint32(b[14:])),
	}
	d := Duplicates{Identity: id, Response: batch.Offset(order.Uint64(b[18:])), Counts: counts, Digest: digest}

	none := id == batch.Identity{ID: -1, Epoch: -1, First: -1, Last: -1}
	if !none && (id.ID < 0 || id.Epoch < 0 || id.First < 0 || id.Last < 0 || d.LastDelta() >= MaxKeysPerBatch) {
		return Duplicates{}, fmt.Errorf("parse duplicates frame: invalid producer %d epoch %d sequences %d to %d",
			id.ID, id.Epoch, id.First, id.Last)
	}
	if d.Response < 0 && d.Response != NoOffset {
		return Duplicates{}, fmt.Errorf("parse duplicates frame: invalid response %d", d.Response)
	}
	return d, nil
}

// LastDelta returns the number of records minus 1, or 0 without a producer ID.
func (d Duplicates) LastDelta() batch.Offset {
	return batch.Offset((uint32(d.Identity.Last) - uint32(d.Identity.First)) & math.MaxInt32)
}

// Fits reports whether the frame can stand before the offset next: the originals that its response
// names must lie below.
func (d Duplicates) Fits(next batch.Offset) bool { return d.Response < next-d.LastDelta() }
