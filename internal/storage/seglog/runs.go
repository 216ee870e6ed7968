package seglog

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// Run is a maximal sequence of valid, consecutive entries in a log that may be corrupt. It can span
// segments, and can be empty. A log without corruption is one run.
type Run struct {
	First, Next             raftid.Index // Next follows the last entry
	FirstOffset, NextOffset batch.Offset // of the entries First and Next
	// PreviousTerm is the term of the entry before First. Unless AtHeader is set that entry cannot
	// be read, and PreviousTerm is the term of entry First, which a segment header may also name.
	PreviousTerm batch.Term
	LastTerm     batch.Term
	// AtHeader reports that the run starts at a valid segment header.
	AtHeader bool

	segment    raftid.Index // first index of the segment that holds entry First
	start, end int64        // byte range of the run in that segment
}

// addRun records the valid entries of a segment between two tails. clean reports that nothing but
// zeros follows them.
func (v *inspector) addRun(s *segment, from, to tail, atHeader, clean bool) {
	run := Run{
		First: s.first + raftid.Index(from.entries), FirstOffset: from.offset, PreviousTerm: from.term,
		Next: s.first + raftid.Index(to.entries), NextOffset: to.offset, LastTerm: to.term,
		AtHeader: atHeader, segment: s.first, start: from.position, end: to.position,
	}
	v.extendEnd(run.Next, run.NextOffset)
	extends := v.endsClean && atHeader
	v.endsClean = clean
	if extends {
		last := &v.runs[len(v.runs)-1]
		if last.Next == run.First && last.NextOffset == run.FirstOffset && last.LastTerm == run.PreviousTerm {
			last.Next, last.NextOffset, last.LastTerm = run.Next, run.NextOffset, run.LastTerm
			return
		}
	}
	v.runs = append(v.runs, run)
}

// resumeAfter finds the next valid entry after the corrupt one at t in the segment in the window,
// and returns the tail before it. ok is false if there is none.
func (r *recovery) resumeAfter(s *segment, t tail) (next tail, ok bool, err error) {
	n, rec, err := r.findValid(s, t)
	if err != nil {
		return tail{}, false, err
	}
	if rec != nil {
		next = tail{entries: n, position: int64(rec.position), offset: rec.offset, term: rec.term, maxTimestamp: rec.maxTimestamp}
		return next, true, nil
	}
	if t.entries < 0 {
		return tail{}, false, nil
	}
	return r.skipEntry(s, t)
}

// skipEntry is resumeAfter without an index file. It trusts the length and the record count of the
// corrupt entry if they lead to an entry that is valid at that position.
func (r *recovery) skipEntry(s *segment, t tail) (tail, bool, error) {
	b, err := readCandidate(&r.window, t.position)
	if b == nil || err != nil {
		if isInvalidEntry(err) {
			err = nil
		}
		return tail{}, false, err
	}
	if h, ok := batch.ParseHeader(b); ok && !isFrame(b) {
		t.offset += batch.Offset(max(h.LastOffsetDelta, 0)) + 1
	}
	t.entries, t.position = t.entries+1, t.position+int64(len(b))
	c := scanner{s: s, w: &r.window, tail: t}
	valid, err := c.next()
	return t, valid, err
}

// logStartSize is the length in bytes of a frame of KindLogStart.
const logStartSize = frameHeaderSize + 8

// noteEntry takes the log start or the lost range from a valid entry.
func (v *inspector) noteEntry(index raftid.Index, e Entry) {
	switch {
	case e.Kind == KindLogStart && len(e.Data) == logStartSize-frameHeaderSize:
		v.logStart = max(v.logStart, batch.Offset(binary.BigEndian.Uint64(e.Data)))
	case e.Kind == KindLostRange && index > v.lostRangeAt: // corrupt segments are read again at the end
		v.lostRange = bytes.Clone(e.Data)
		v.lostRangeAt = index
	}
}

// recoverLogStarts reads the log start entries that the index lists for the corrupt segment in the
// window. Such an entry may be the only record that data was deleted.
func (r *recovery) recoverLogStarts(s *segment) error {
	check := indexReader{file: s.idx}
	for index := s.first; ; index++ {
		b := check.next()
		if b == nil {
			return nil
		}
		rec := parseRecord(b)
		if rec.kind != KindLogStart || rec.length != logStartSize {
			continue
		}
		start, ok := batch.Offset(0), false
		if rec.end() <= r.window.size {
			stored, err := r.window.at(int64(rec.position), logStartSize)
			if err != nil {
				return err
			}
			start, ok = correctLogStart(stored, rec, index)
		}
		if ok {
			r.inspector.logStart = max(r.inspector.logStart, start)
		} else {
			r.inspector.logStartLimit = max(r.inspector.logStartLimit, rec.offset)
		}
	}
}

// correctLogStart returns the offset in a stored log start frame that may be corrupt. The index
// record supplies every field but the offset and the checksum, and the checksum then corrects one
// wrong byte in those two.
func correctLogStart(stored []byte, rec record, index raftid.Index) (batch.Offset, bool) {
	var payload [logStartSize - frameHeaderSize]byte
	var header [frameHeaderSize]byte
	copy(payload[:], stored[frameHeaderSize:])
	f := frame{kind: KindLogStart, version: frameVersion, term: rec.term, index: index, offset: rec.offset, payload: payload[:]}
	try := func(toleratedBytes int) (batch.Offset, bool) {
		f.putHeader(header[:])
		for i := atCRC; i < atKind; i++ {
			if header[i] != stored[i] {
				toleratedBytes--
			}
		}
		start := batch.Offset(binary.BigEndian.Uint64(payload[:]))
		return start, toleratedBytes >= 0 && 0 <= start && start <= rec.offset
	}
	if start, ok := try(1); ok {
		return start, true
	}
	for i, original := range payload {
		for value := range 256 {
			payload[i] = byte(value)
			if start, ok := try(0); ok {
				return start, true
			}
		}
		payload[i] = original
	}
	return 0, false
}

// BeginSegment ensures that a non-empty run from Inspect starts a durable segment with a valid
// header. A run that starts inside a segment is copied to a new one, which needs disk space. The
// old segment stays, and keeps the log from opening until DiscardCorruptBefore removes it; a
// recovery point in it is then invalid. The log must not be open. After an error or crash, inspect
// the log again and repeat the call.
func BeginSegment(cfg Config, run Run) error {
	if run.AtHeader || run.Next == run.First {
		return nil
	}
	if err := beginSegment(cfg, run); err != nil {
		return fmt.Errorf("start a segment of log %s at entry %d: %w", cfg.Dir, run.First, err)
	}
	return nil
}

func beginSegment(cfg Config, run Run) (err error) {
	at := logPosition{index: run.First, offset: run.FirstOffset, term: run.PreviousTerm}
	header := appendHeader(nil, cfg.Identity, at)
	source, err := cfg.FS.Open(segmentName(cfg.Dir, run.segment, logSuffix))
	if err != nil {
		return fmt.Errorf("open segment: %w", err)
	}
	defer func() { err = errors.Join(err, source.Close()) }()
	if run.segment == run.First { // only the header is corrupt
		if _, err := source.WriteAt(header, 0); err != nil {
			return fmt.Errorf("write segment header: %w", err)
		}
		return source.SyncData()
	}
	s := newSegment(cfg.Dir, at)
	if err := copyToFile(cfg, s.name, header, source, run.start, run.end); err != nil {
		return fmt.Errorf("copy entries from %d to %s: %w", run.First, s.name, err)
	}
	r := &recovery{cfg: cfg, segments: []*segment{s}, invalidIndex: map[raftid.Index]bool{}}
	for _, step := range []func() error{r.readHeaders, r.scan, r.repairIndexes} {
		if err == nil {
			err = step()
		}
	}
	if err == nil {
		err = s.syncIndex()
	}
	return errors.Join(err, r.close())
}
