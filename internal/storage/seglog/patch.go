package seglog

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"math"
	"slices"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// Patching replaces corrupt entries in place with those of other replicas. It writes only bytes
// that the log once had in the same place.
//
// From the last intact entry before a corrupt range, the patcher lays the lent entries over the
// file until it reaches an anchor. An anchor is a lent entry whose bytes the file has at that very
// position, or the start of a segment that has the index, offset and term at which the lent entries
// end. Both logs then have an entry of the same index and term, so Raft's log matching makes all
// entries before it equal. A batch stores no index, but it stores its term and offset, and the one
// leader of a term assigns an offset once. The positions come from the lent entries, so the proof
// needs no index file, and it does not matter where the lender's segments roll.
//
// A corrupt tail has no anchor. It may have held entries that the lender has never had, or has
// since replaced.

// maxPatchEntries limits the entries of one corrupt range, each of which takes 8 bytes of memory.
const maxPatchEntries = 1 << 22

var errNoAnchor = errors.New("no intact entry follows that another replica has too")

// Patched counts what a patch has rewritten.
type Patched struct {
	Ranges  int // corrupt ranges, which can be a header alone
	Entries int
}

// PatchOptions tells Patch about a log that is not open.
type PatchOptions struct {
	Lenders []Lender
	// From selects the segments that start at this index or later.
	From raftid.Index
	// Around, if set, is the path of a segment that is selected too, with the two before it: Open
	// names the segment that follows a short or missing one.
	Around string
	// Starts are known segment starts, which replace corrupt headers. Only First, FirstOffset and
	// PreviousTerm are used.
	Starts []SegmentInfo
	// Guard, if set, runs each change of the files, or returns an error if they must no longer be
	// changed.
	Guard func(change func() error) error
}

// Patch repairs what it can prove in the selected segments of a log that is not open, and returns
// the first reason for which it left something corrupt. It writes only bytes that the log once had
// in the same place, so a crash leaves no more corruption than before, and the call can be
// repeated. After vfs.ErrSync the files may read as repaired although they are not.
func Patch(ctx context.Context, cfg Config, opt PatchOptions) (Patched, error) {
	firsts, err := listSegments(cfg)
	if err != nil {
		return Patched{}, fmt.Errorf("patch log %s: %w", cfg.Dir, err)
	}
	p := patcher{
		cfg: cfg, lenders: opt.Lenders, firsts: firsts, starts: map[raftid.Index]logPosition{}, end: math.MaxInt64,
		guard: func(_ int, change func() error) error {
			if opt.Guard == nil {
				return change()
			}
			return opt.Guard(change)
		},
	}
	for _, s := range opt.Starts {
		p.starts[s.First] = logPosition{index: s.First, offset: s.FirstOffset, term: s.PreviousTerm}
	}
	around := slices.IndexFunc(firsts, func(first raftid.Index) bool { return segmentName(cfg.Dir, first, logSuffix) == opt.Around })
	return p.run(ctx, func(k int) bool { return firsts[k] >= opt.From || around-2 <= k && k <= around })
}

// Patch is the function Patch for the corrupt segments of an open log. Appends and reads go on
// meanwhile. The corruption marks stay until VerifyCorrupt. vfs.ErrSync is permanent, as after
// Sync, unless it concerns only a sealed segment. The caller must then close the log.
func (l *Log) Patch(ctx context.Context, lenders []Lender) (Patched, error) {
	v, corrupt := l.view(), l.CorruptSegments()
	if err := l.flushBuffer(v); err != nil {
		return Patched{}, fmt.Errorf("patch log %s: %w", l.cfg.Dir, err)
	}
	p := patcher{
		cfg: l.cfg, lenders: lenders, starts: map[raftid.Index]logPosition{}, end: v.tail.position,
		guard: func(k int, change func() error) error { return l.changeSegment(v.segments[k], change) },
	}
	for _, s := range v.segments {
		p.firsts = append(p.firsts, s.first)
		p.starts[s.first] = logPosition{index: s.first, offset: s.firstOffset, term: s.previousTerm}
	}
	return p.run(ctx, func(k int) bool {
		return slices.ContainsFunc(corrupt, func(c CorruptSegment) bool { return c.First == p.firsts[k] })
	})
}

// changeSegment runs change unless s was truncated or removed, which cannot happen meanwhile.
func (l *Log) changeSegment(s *segment, change func() error) error {
	l.removal.Lock()
	defer l.removal.Unlock()
	l.mu.RLock()
	closed, failed, sealed := l.closed, l.failed, s != l.segments[len(l.segments)-1]
	l.mu.RUnlock()
	switch {
	case closed:
		return fs.ErrClosed
	case failed != nil:
		return failed
	case !l.has(s):
		return errSegmentRemoved
	}

	// The active segment must still be synced, so that the log can close without the WAL.
	err := change()
	if fault := vfs.AsFault(err); sealed && fault != nil && fault.Path == s.name {
		return err
	}
	return l.failSync(err)
}

// patcher is the state of one Patch.
type patcher struct {
	cfg     Config
	lenders []Lender
	firsts  []raftid.Index               // of all segments
	starts  map[raftid.Index]logPosition // the segment starts that are known without their headers
	end     int64                        // of the entries in the last segment, or math.MaxInt64 if unknown
	guard   func(k int, change func() error) error
	patched Patched
}

// cursor is the place of an entry in the files.
type cursor struct {
	logPosition
	k        int   // number of the segment
	position int64 // 0 for the first entry of a segment whose header is corrupt
}

func (p *patcher) run(ctx context.Context, selected func(k int) bool) (Patched, error) {
	var left error
	for k := range p.firsts {
		if !selected(k) {
			continue
		}
		err := p.patchSegment(ctx, k)
		if left = cmp.Or(left, err); errors.Is(err, vfs.ErrSync) {
			left = err
			break
		}
	}
	if left != nil {
		left = fmt.Errorf("patch log %s: %w", p.cfg.Dir, left)
	}
	return p.patched, left
}

// open opens segment k.
func (p *patcher) open(k int) (*suspectSegment, error) {
	s, err := openSuspect(p.cfg, p.firsts[k])
	if err != nil {
		return nil, err
	}
	if start, known := p.starts[s.first]; known && !s.placed {
		s.begin(start)
		s.placed = true
	}
	if k == len(p.firsts)-1 {
		s.r.window.size = min(s.r.window.size, p.end)
	}
	return s, nil
}

// endsSegment reports whether the entry at c is the first of the segment after c.k.
func (p *patcher) endsSegment(c cursor) bool {
	return c.k+1 < len(p.firsts) && c.index == p.firsts[c.k+1]
}

// patchSegment tries each corrupt range of segment k once. It scans again after a repair, because
// without an index file a range hides those after it.
func (p *patcher) patchSegment(ctx context.Context, k int) (left error) {
	tried := map[cursor]bool{}
	for again := true; again; {
		starts, err := p.findCorruptRanges(ctx, k)
		if errors.Is(err, vfs.ErrSync) {
			return err
		}
		again, left = false, cmp.Or(left, err)
		for _, start := range starts {
			if tried[start] {
				continue
			}
			tried[start] = true
			switch err := p.fill(ctx, start); {
			case errors.Is(err, vfs.ErrSync):
				return err
			case err != nil:
				left = cmp.Or(left, fmt.Errorf("segment %d at byte %d: %w", p.firsts[k], start.position, err))
			default:
				again = true
			}
		}
	}
	return left
}

// findCorruptRanges returns where the corrupt ranges of segment k start. It repairs what needs no
// other replica: a header before an intact entry, and the absence of the index file.
func (p *patcher) findCorruptRanges(ctx context.Context, k int) (starts []cursor, err error) {
	s, err := p.open(k)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, s.close()) }()
	v, err := s.survey(ctx)
	if err != nil {
		return nil, err
	}
	for _, t := range v.stops {
		c := cursor{logPosition{index: s.first + raftid.Index(t.entries), offset: t.offset, term: t.term}, k, t.position}
		clean, err := s.r.window.zerosFrom(t.position)
		if err != nil {
			return nil, err
		}
		switch {
		case clean && p.endsSegment(c):
			p.starts[c.index] = c.logPosition
		case clean && k == len(p.firsts)-1:
		case t.entries == 0 && !s.validHeader:
			starts = append(starts, cursor{c.logPosition, k, 0})
		default:
			starts = append(starts, c)
		}
	}
	isOpen := p.end != math.MaxInt64
	switch {
	case !s.placed:
		return starts, fmt.Errorf("segment %d has no valid header, and its start is unknown", s.first)
	case !s.validHeader && (v.stops[0].entries > 0 || isOpen && k == len(p.firsts)-1 && p.end == headerSize):
		header := appendHeader(nil, p.cfg.Identity, p.starts[s.first])
		if err = p.write(k, header, 0, false); err == nil {
			p.patched.Ranges++
		}
	case isOpen && s.idx == nil: // VerifyCorrupt fills it
		err = p.guard(k, func() error {
			return p.withFile(segmentName(p.cfg.Dir, s.first, indexSuffix), nil)
		})
	}
	return starts, err
}

// fingerprint identifies a proven entry at its index.
type fingerprint struct {
	term batch.Term
	crc  uint32
}

func (e borrowed) fingerprint() fingerprint {
	return fingerprint{e.next.term, crc32.Checksum(e.stored, castagnoli)}
}

// fill repairs one corrupt range. It borrows the entries twice, for the proof and to write them, so
// that a range need not fit into memory.
func (p *patcher) fill(ctx context.Context, start cursor) (err error) {
	for turn := range max(len(p.lenders), 1) {
		var proven []fingerprint
		if proven, err = p.prove(ctx, start, turn); err == nil {
			return p.rewrite(ctx, start, proven, turn)
		}
	}
	return err
}

// prove returns the entries from c up to an anchor. It asks the lender of the given turn first.
func (p *patcher) prove(ctx context.Context, c cursor, turn int) (proven []fingerprint, err error) {
	// Loans of different times or lenders form one log if they agree on the entry between them.
	b := borrower{lenders: p.lenders, turn: turn, accepts: func(at logPosition, e borrowed, previous batch.Term) bool {
		return len(proven) == 0 || e.next.term == at.term || previous == at.term
	}}
	s, err := p.open(c.k)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, s.close()) }()
	for c.position = max(c.position, headerSize); ctx.Err() == nil; {
		if p.endsSegment(c) {
			next, err := p.open(c.k + 1)
			if err != nil {
				return nil, err
			}
			_ = s.close() // it was only read
			s, c.k, c.position = next, c.k+1, headerSize
			if s.placed && s.next() == c.logPosition {
				return proven, nil
			} else if s.placed {
				return nil, errOtherHistory
			}
		}
		if c.k == len(p.firsts)-1 && c.position >= s.r.window.size || c.position > math.MaxUint32 || len(proven) == maxPatchEntries {
			return nil, errNoAnchor
		}
		e, err := b.next(c.logPosition)
		if err != nil {
			return nil, err
		}
		if anchored, err := s.holds(c.position, e.stored); anchored || err != nil {
			return proven, err
		}
		proven = append(proven, e.fingerprint())
		c.logPosition, c.position = e.next, c.position+int64(len(e.stored))
	}
	return nil, ctx.Err()
}

// holds reports whether the segment has these bytes at a position.
func (s *suspectSegment) holds(position int64, want []byte) (bool, error) {
	end := position + int64(len(want))
	if end > s.r.window.size {
		return false, nil
	}
	have, err := s.r.window.at(position, int64(len(want)))
	return err == nil && bytes.Equal(have, want) && s.r.window.checkReadable(position, end) == nil, err
}

// rewrite writes the proven entries from c on, and the headers between them.
func (p *patcher) rewrite(ctx context.Context, c cursor, proven []fingerprint, turn int) error {
	first := c.index
	b := borrower{lenders: p.lenders, turn: turn, accepts: func(at logPosition, e borrowed, _ batch.Term) bool {
		return e.fingerprint() == proven[at.index-first]
	}}
	if len(proven) == 0 && c.position > 0 && !p.endsSegment(c) {
		return nil // an earlier range has covered this one
	}
	var pending []byte // belongs at c.position
	if c.position == 0 {
		pending = appendHeader(nil, p.cfg.Identity, c.logPosition)
	}
	for range proven {
		if p.endsSegment(c) {
			if err := p.write(c.k, pending, c.position, true); err != nil {
				return err
			}
			pending, c.k, c.position = appendHeader(nil, p.cfg.Identity, c.logPosition), c.k+1, 0
		}
		// A write of part of an unreadable page fails, since the kernel must read the rest.
		if whole := len(pending) - int((c.position+int64(len(pending)))%pageBytes); whole >= MaxLoanBytes {
			if err := p.write(c.k, pending[:whole], c.position, false); err != nil {
				return err
			}
			pending, c.position = pending[whole:], c.position+int64(whole)
		}
		e, err := b.next(c.logPosition)
		if err = cmp.Or(ctx.Err(), err); err != nil {
			return err
		}
		pending, c.logPosition = append(pending, e.stored...), e.next
	}
	if err := p.write(c.k, pending, c.position, p.endsSegment(c)); err != nil {
		return err
	}
	p.patched.Ranges++
	p.patched.Entries += len(proven)
	return nil
}

// write durably writes b at a position of segment k. With last, the segment ends there.
func (p *patcher) write(k int, b []byte, position int64, last bool) error {
	end := position + int64(len(b))
	if last && len(b) > 0 { // a whole page, in case it is unreadable; trailing zeros are valid
		b = append(b, make([]byte, (pageBytes-end%pageBytes)%pageBytes)...)
	}
	return p.guard(k, func() error {
		return p.withFile(segmentName(p.cfg.Dir, p.firsts[k], logSuffix), func(file vfs.File) error {
			_, err := file.WriteAt(b, position)
			if err == nil && last {
				err = file.Truncate(end)
			}
			if err != nil {
				return fmt.Errorf("write segment: %w", err)
			}
			return (&segment{file: file}).sync()
		})
	})
}

// withFile durably creates a file if it is missing, and passes a handle of its own to use, which
// may be nil. The log's handle of the active segment belongs to the appender.
func (p *patcher) withFile(name string, use func(vfs.File) error) error {
	file, err := p.cfg.FS.Open(name)
	missing := errors.Is(err, fs.ErrNotExist)
	if missing {
		file, err = p.cfg.FS.Create(name)
	}
	if err != nil {
		return err
	}
	if missing {
		err = p.cfg.syncDir()
	}
	if err == nil && use != nil {
		err = use(file)
	}
	return errors.Join(err, file.Close())
}
