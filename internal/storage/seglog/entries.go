package seglog

import (
	"errors"
	"fmt"
	"sort"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// maxEntriesReadBytes limits one read by Entries, unless a single entry is larger.
const maxEntriesReadBytes = 1 << 20

// Entry returns entry i in newly allocated memory, verified as in Open. It returns ErrOutOfRange if
// the log has no such entry.
func (l *Log) Entry(i raftid.Index) (Entry, error) {
	entries, err := l.Entries(i, i+1, 1)
	if err != nil {
		return Entry{}, err
	}
	return entries[0], nil
}

// ErrNoFrame means that FindFrame found none.
var ErrNoFrame = errors.New("no such frame")

// FindFrame returns the first frame of a kind that follows all batches below offset from and whose
// index is at most last, or ErrNoFrame. It reads the index from that offset on.
func (l *Log) FindFrame(kind Kind, from batch.Offset, last raftid.Index) (Entry, error) {
	found, err := l.FrameIndexes(kind, from, last, 1)
	if err != nil {
		return Entry{}, err
	}
	if len(found) == 0 {
		return Entry{}, ErrNoFrame
	}
	return l.Entry(found[0])
}

// FrameIndexes is like FindFrame, but returns the indexes of up to limit frames, ascending.
func (l *Log) FrameIndexes(kind Kind, from batch.Offset, last raftid.Index, limit int) (found []raftid.Index, _ error) {
	err := l.retryRead(func() (err error) {
		found, err = l.frameIndexes(kind, from, last, limit)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("find frame from offset %d in log %s: %w", from, l.cfg.Dir, err)
	}
	return found, nil
}

func (l *Log) frameIndexes(kind Kind, from batch.Offset, last raftid.Index, limit int) (found []raftid.Index, err error) {
	v := l.view()
	k := sort.Search(len(v.segments), func(k int) bool { return v.tailOf(k).offset >= from })
	if k == len(v.segments) {
		return nil, nil
	}

	n, err := v.firstRecord(k, func(r record) bool { return r.offset >= from })
	for ; err == nil && len(found) < limit && k < len(v.segments); k, n = k+1, 0 {
		i := v.segments[k].first + raftid.Index(n)
		err = v.each(k, n, func(r record) bool {
			if i <= last && r.kind == kind {
				found = append(found, i)
			}
			i++
			return len(found) < limit && i <= last
		})
	}
	return found, l.checkRemoved(err, v.segments[0], v.segments[len(v.segments)-1])
}

// Entries returns a prefix of the entries [from, to), verified as in Open, whose data shares one
// new allocation. It does a single read: the entries come from one segment and total at most
// min(maxBytes, 1 MiB) on disk, but there is always at least one. to must be greater than from. It
// returns ErrOutOfRange unless the log has the whole range.
func (l *Log) Entries(from, to raftid.Index, maxBytes int64) ([]Entry, error) {
	invariant.Check(from < to, "read of empty entry range [%d, %d) in log %s", from, to, l.cfg.Dir)
	l.UsePageCache()

	var entries []Entry
	err := l.retryRead(func() (err error) {
		entries, err = l.entries(from, to, min(maxBytes, maxEntriesReadBytes))
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("read entries from %d in log %s: %w", from, l.cfg.Dir, err)
	}
	return entries, nil
}

func (l *Log) entries(from, to raftid.Index, maxBytes int64) ([]Entry, error) {
	v := l.view()
	if from < v.firstIndex() || to-1 > v.lastIndex() {
		return nil, ErrOutOfRange
	}

	// The read ends with the segment at the latest.
	k := v.segmentOf(from)
	s := v.segments[k]
	n := int(from - s.first)
	end := v.tailOf(k).entries
	if want := s.first + raftid.Index(end); to < want {
		end = int(to - s.first)
	}

	run, err := v.run(k, n, end, maxBytes)
	if err != nil {
		return nil, l.checkRemoved(err, s)
	}
	entries, err := s.entriesAt(run, from)
	return entries, l.checkRemoved(err, s)
}

// run returns the longest prefix of records [n, end) of segment k whose entries total at most
// maxBytes, and at least one record.
func (v view) run(k, n, end int, maxBytes int64) ([]record, error) {
	s := v.segments[k]
	if k == len(v.segments)-1 {
		return limitBytes(v.records[n:end], maxBytes), nil
	}

	first, err := s.readRecord(n)
	if err != nil || int64(first.length) >= maxBytes || n+1 == end {
		return []record{first}, err
	}

	// A batch does not store its Raft index, so only the positions of its neighbors show that a
	// record does not describe another batch.
	records := make([]record, min(end+1, n+recordsPerRead+1, s.tail.entries)-n)
	if err := s.readRecords(n, records); err != nil {
		return nil, err
	}
	if n+len(records) == s.tail.entries {
		// No record follows, so readRecord checks that the last one ends with the segment.
		last, err := s.readRecord(s.tail.entries - 1)
		if err != nil {
			return nil, err
		}
		records[len(records)-1] = last
	}
	records[0] = first

	for i := 1; i < len(records); i++ {
		if r := records[i]; int64(r.position) != records[i-1].end() {
			return nil, s.corruptionAt(records[i-1].end(), fmt.Sprintf(
				"index has entry %d at byte %d, but the previous entry ends here", s.first+raftid.Index(n+i), r.position))
		}
	}

	usable := len(records)
	if n+usable < s.tail.entries {
		usable-- // the end of the last one is unverified
	}
	return limitBytes(records[:min(usable, end-n)], maxBytes), nil
}

// limitBytes returns the longest prefix of records whose entries total at most maxBytes, and at
// least one record.
func limitBytes(records []record, maxBytes int64) []record {
	size := int64(0)
	for i, r := range records {
		size += int64(r.length)
		if size > maxBytes && i > 0 {
			return records[:i]
		}
	}
	return records
}

// entriesAt reads and verifies the entries of adjacent records with one read. The first has index
// from. It returns the valid entries before corruption without an error.
func (s *segment) entriesAt(records []record, from raftid.Index) ([]Entry, error) {
	start := int64(records[0].position)
	b := make([]byte, records[len(records)-1].end()-start)
	n, unreadable := s.readPrefix(b, start)

	entries := make([]Entry, 0, len(records))
	for i, r := range records {
		at := int64(r.position) - start
		var e Entry
		err := unreadable
		if end := at + int64(r.length); end <= int64(n) {
			e, err = s.parseAt(b[at:end:end], r, from+raftid.Index(i))
		}

		if err != nil && i > 0 {
			break // the next read starts at the corruption
		}
		if err != nil {
			return nil, err
		}
		entries = append(entries, e)
	}
	return entries, nil
}

// parseAt parses entry i and verifies it against its index record.
func (s *segment) parseAt(b []byte, r record, i raftid.Index) (Entry, error) {
	err := r.checkHeader(b, i)
	var e Entry
	if err == nil {
		e, _, err = parseEntry(b, logPosition{index: i, offset: r.offset, term: r.term})
	}
	return e, s.withPosition(int64(r.position), err)
}
