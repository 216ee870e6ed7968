package seglog

import (
	"cmp"
	"fmt"
	"sort"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// Timestamps can go up and down within and between batches. Each index record holds the running
// maximum of its segment, so a time lookup needs a binary search and one batch header. The
// exception is a search that starts inside a segment after a timestamp at least as large as the
// target. The index then says nothing about the following batches until a larger timestamp appears,
// so their headers are read in order.

// FindTime returns the offset of the first batch whose header has a maximum timestamp of at least
// timestamp (Unix milliseconds), or limit if there is none. It searches from the batch that holds
// from up to offset limit, exclusive. It returns ErrOutOfRange if from is below FirstOffset.
func (l *Log) FindTime(from, limit batch.Offset, timestamp int64) (batch.Offset, error) {
	var found batch.Offset
	err := l.retryRead(func() error {
		found = limit
		return l.search(from, limit, func(v view, k, n, end int) (done bool, err error) {
			if v.tailOf(k).maxTimestamp < timestamp {
				return false, nil
			}
			first, err := v.firstAtOrAfterTime(k, timestamp)
			if err != nil || first >= end {
				return false, err
			}
			err = v.eachHeader(k, max(n, first), end, func(h batch.Header) bool {
				if done = h.MaxTimestamp >= timestamp; done {
					found = h.BaseOffset
				}
				return !done
			})
			return done, err
		})
	})
	if err != nil {
		return 0, fmt.Errorf("find timestamp %d from offset %d in log %s: %w", timestamp, from, l.cfg.Dir, err)
	}
	return found, nil
}

// NewestTime returns the largest header timestamp (Unix milliseconds) from the batch that holds
// from up to offset limit, exclusive, or -1 if there is none. It returns ErrOutOfRange if from is
// below FirstOffset.
func (l *Log) NewestTime(from, limit batch.Offset) (int64, error) {
	var newest int64
	err := l.retryRead(func() error {
		newest = -1
		return l.search(from, limit, func(v view, k, n, end int) (done bool, err error) {
			last, err := v.maxTimestampThrough(k, end-1)
			if err != nil || last <= newest {
				return false, err
			}
			before, err := v.maxTimestampThrough(k, n-1)
			if err == nil && before < last {
				newest = last
			} else if err == nil {
				err = v.eachHeader(k, n, end, func(h batch.Header) bool {
					newest = max(newest, h.MaxTimestamp)
					return true
				})
			}
			return false, err
		})
	})
	if err != nil {
		return 0, fmt.Errorf("find max timestamp from offset %d in log %s: %w", from, l.cfg.Dir, err)
	}
	return newest, nil
}

// search calls in for each segment k that has entries in the offset range [from, limit), with their
// record numbers [n, end), until in reports done.
func (l *Log) search(from, limit batch.Offset, in func(v view, k, n, end int) (done bool, err error)) error {
	v := l.view()
	limit = min(limit, v.tail.offset)
	if from < v.segments[0].firstOffset {
		return ErrOutOfRange
	}
	if from >= limit {
		return nil
	}
	k := sort.Search(len(v.segments), func(k int) bool { return v.segments[k].firstOffset > from }) - 1
	n, err := v.recordHolding(k, from)
	for done := false; err == nil && !done && k < len(v.segments) && v.segments[k].firstOffset < limit; k, n = k+1, 0 {
		end := v.tailOf(k).entries
		if v.tailOf(k).offset > limit {
			end, err = v.firstRecord(k, func(r record) bool { return r.offset >= limit })
		}
		if err == nil && n < end {
			done, err = in(v, k, n, end)
		}
	}
	return l.checkRemoved(err, v.segments[0], v.segments[len(v.segments)-1])
}

// recordHolding returns the number of the record in segment k whose batch holds offset from. For a
// sealed segment it verifies this against the batch header.
func (v view) recordHolding(k int, from batch.Offset) (int, error) {
	n, err := v.search(k, from)
	if err != nil || k == len(v.segments)-1 {
		return n, err
	}
	right := false
	err = v.eachHeader(k, n, n+1, func(h batch.Header) bool {
		right = h.BaseOffset <= from && from < h.NextOffset()
		return false
	})
	if err == nil && !right {
		s := v.segments[k]
		err = s.corruptionAt(headerSize, fmt.Sprintf("index maps offset %d to entry %d, which does not hold it", from, s.first+raftid.Index(n)))
	}
	return n, err
}

// firstAtOrAfterTime returns the number of the first record in segment k whose running maximum
// reaches timestamp. It verifies that record and the one before it.
func (v view) firstAtOrAfterTime(k int, timestamp int64) (int, error) {
	first, err := v.firstRecord(k, func(r record) bool { return r.maxTimestamp >= timestamp })
	for n := first - 1; err == nil && n <= first && n < v.tailOf(k).entries; n++ {
		_, err = v.maxTimestampThrough(k, n)
	}
	return first, err
}

// maxTimestampThrough returns the largest timestamp in segment k up to and including record n, or
// -1 if n is negative. Index files have no checksum, so a sealed segment's record is verified
// against the previous record and the batch.
func (v view) maxTimestampThrough(k, n int) (int64, error) {
	if n < 0 {
		return -1, nil
	}
	if k == len(v.segments)-1 {
		return v.records[n].maxTimestamp, nil
	}
	s, newest := v.segments[k], int64(-1)
	r, err := s.readRecord(n)
	if err == nil && n > 0 {
		var before record
		before, err = s.readRecord(n - 1)
		newest = before.maxTimestamp
	}
	if err == nil {
		err = v.eachHeader(k, n, n+1, func(h batch.Header) bool {
			newest = max(newest, h.MaxTimestamp)
			return false
		})
	}
	if err == nil && newest != r.maxTimestamp {
		err = s.corruptionAt(int64(r.position), fmt.Sprintf("index has max timestamp %d, expected %d", r.maxTimestamp, newest))
	}
	return newest, err
}

// eachHeader calls yield with the header of each batch among records [n, end) of segment k until it
// returns false. Every entry, including frames, is verified against its record.
func (v view) eachHeader(k, n, end int, yield func(batch.Header) bool) error {
	var bad error
	err := v.each(k, n, func(r record) bool {
		if n == end {
			return false
		}
		var h batch.Header
		h, bad = v.segments[k].headerAt(r, v.segments[k].first+raftid.Index(n))
		n++
		if bad != nil || r.kind != KindBatch {
			return bad == nil
		}
		return yield(h)
	})
	return cmp.Or(err, bad)
}
