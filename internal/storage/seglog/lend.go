package seglog

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
)

const (
	// MaxLoanBytes limits the result of Lend.
	MaxLoanBytes = 1 << 20
	// loanHeaderBytes is the size of the term that precedes the entries.
	loanHeaderBytes = 4
	// maxBorrowedBytes is the largest entry that Patch accepts, above the largest batch that nodes
	// send each other.
	maxBorrowedBytes = 128 << 20
)

// Lender calls Lend on another replica of the same Raft group. Its result is not trusted.
type Lender func(from raftid.Index, skip int) ([]byte, error)

// loan is a sequence of entries that were in one log at one time.
type loan struct {
	previous batch.Term // of the entry before the first, or 0 if unknown
	stored   []byte     // the entries as a segment stores them
}

// add appends an entry, unless the loan has one and would become too large.
func (l *loan) add(e Entry, index raftid.Index, offset batch.Offset) bool {
	if len(l.stored) > 0 && loanHeaderBytes+len(l.stored)+frameHeaderSize+len(e.Data) > MaxLoanBytes {
		return false
	}
	if e.Kind != KindBatch {
		var header [frameHeaderSize]byte
		frame{kind: e.Kind, version: e.Version, term: e.Term, index: index, offset: offset, payload: e.Data}.putHeader(header[:])
		l.stored = append(l.stored, header[:]...)
	}
	l.stored = append(l.stored, e.Data...)
	return true
}

func (l *loan) encode(skip int) []byte {
	part := l.stored[min(max(skip, 0), len(l.stored)):]
	return append(binary.BigEndian.AppendUint32(nil, uint32(l.previous)), part[:min(len(part), MaxLoanBytes-loanHeaderBytes)]...)
}

// Lend returns verified entries from index from on, for another replica's Patch: the term of entry
// from-1 as u32, or 0 if it is unknown, and then whole entries as a segment stores them, up to the
// first corrupt one. An entry that exceeds MaxLoanBytes is returned in parts, and skip is the
// number of its bytes that the caller has. The result describes the log at one time, whatever is
// truncated meanwhile. The errors are those of Entries.
func (l *Log) Lend(from raftid.Index, skip int) ([]byte, error) {
	var result loan
	err := l.retryRead(func() (err error) {
		result, err = l.lend(from)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("lend entry %d of log %s: %w", from, l.cfg.Dir, err)
	}
	return result.encode(skip), nil
}

func (l *Log) lend(from raftid.Index) (result loan, err error) {
	v := l.view()
	if from < v.firstIndex() || from > v.lastIndex() {
		return loan{}, ErrOutOfRange
	}
	k := v.segmentOf(from)
	s := v.segments[k]
	records, err := v.run(k, int(from-s.first), v.tailOf(k).entries, MaxLoanBytes)
	var entries []Entry
	if err == nil {
		entries, err = s.entriesAt(records, from)
	}
	for i, e := range entries {
		if !result.add(e, from+raftid.Index(i), records[i].offset) {
			break
		}
	}
	if from == s.first {
		result.previous = s.previousTerm
	} else if _, r, err := v.findVerified(from - 1); err == nil {
		result.previous = r.term
	}
	if !l.has(s) { // a truncation replaces the segment before it changes the file
		return loan{}, errSegmentRemoved
	}
	return result, err
}

// has reports whether s is a segment of the log.
func (l *Log) has(s *segment) bool { return slices.Contains(l.view().segments, s) }

// borrowed is an entry of another replica.
type borrowed struct {
	stored []byte
	next   logPosition // after the entry
}

var (
	errMalformedLoan = errors.New("malformed entries")
	errOtherHistory  = errors.New("its log differs from this one")
)

// borrow returns at least one entry from a lender, verified to continue a log at the given
// position, and the term that precedes them in the lender's log.
func borrow(lender Lender, at logPosition) (entries []borrowed, previous batch.Term, err error) {
	var stored []byte
	for length := int64(prefixSize); int64(len(stored)) < length; {
		part, err := lender(at.index, len(stored))
		if err != nil {
			return nil, 0, err
		}
		if len(part) <= loanHeaderBytes || len(stored)+len(part) < loanHeaderBytes+prefixSize {
			return nil, 0, errMalformedLoan
		}
		if stored == nil { // the checksum shows that later parts belong to the first
			previous = batch.Term(binary.BigEndian.Uint32(part))
		}
		stored = append(stored, part[loanHeaderBytes:]...)
		if length, err = entryLength(stored); err != nil || length > maxBorrowedBytes {
			return nil, 0, errMalformedLoan
		}
	}
	for len(stored) >= prefixSize {
		length, err := entryLength(stored)
		if err != nil || length > int64(len(stored)) {
			return nil, 0, errMalformedLoan
		}
		e, h, err := parseEntry(stored[:length], at)
		if err != nil {
			return nil, 0, fmt.Errorf("%w: %s", errOtherHistory, err.Error())
		}
		at.index, at.term = at.index+1, e.Term
		if e.Kind == KindBatch {
			at.offset = h.NextOffset()
		}
		entries, stored = append(entries, borrowed{stored[:length], at}), stored[length:]
	}
	return entries, previous, nil
}

// borrower reads consecutive entries from whichever lender has them.
type borrower struct {
	lenders []Lender
	turn    int // the lender to ask first
	// accepts reports whether e may follow the position at, given the term before e in the log that
	// it comes from.
	accepts func(at logPosition, e borrowed, previous batch.Term) bool
	queue   []borrowed // the rest of the last loan
}

// next returns the entry at a position, which must follow the entry that it returned last.
func (b *borrower) next(at logPosition) (borrowed, error) {
	previous, reason := at.term, errors.New("there is no other replica")
	for asked := 0; ; asked++ {
		if len(b.queue) > 0 {
			e := b.queue[0]
			if b.accepts(at, e, previous) {
				b.queue = b.queue[1:]
				return e, nil
			}
			b.queue, reason = nil, errOtherHistory
		}
		if asked == len(b.lenders) {
			return borrowed{}, fmt.Errorf("no replica supplies entry %d: %s", at.index, reason.Error())
		}
		if asked > 0 {
			b.turn = (b.turn + 1) % len(b.lenders)
		}
		var err error
		if b.queue, previous, err = borrow(b.lenders[b.turn], at); err != nil {
			reason = err
		}
	}
}
