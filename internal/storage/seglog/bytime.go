package seglog

import (
	"cmp"
	"fmt"
	"sort"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// Timestamps may go up and down, within a batch and from one to the next. An index record has the largest one of the segment up to
// and with its entry, so what is asked here is answered by a binary search and the header of one batch. Only where from lies behind
// the beginning of its segment, and something before it is as new as what is looked for, the index says nothing of the batches
// from there on, until one is newer still: then their headers are read, in order.

// FindTime returns the offset of the first batch that has a timestamp of at least so many milliseconds since 1970, by its header,
// from the one that holds from on and with an offset below limit; limit when there is none. ErrOutOfRange: from is below
// FirstOffset.
func (l *Log) FindTime(from, limit batch.Offset, timestamp int64) (batch.Offset, error) {
	var found batch.Offset
	err := l.attempt(func() error {
		found = limit
		return l.search(from, limit, func(v view, k, n, end int) (done bool, err error) {
			if v.tailOf(k).maxTimestamp < timestamp {
				return false, nil
			}
			first, err := v.firstSince(k, timestamp)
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
		return 0, fmt.Errorf("find time %d from offset %d on in log %s: %w", timestamp, from, l.cfg.Dir, err)
	}
	return found, nil
}

// NewestTime returns the largest timestamp of the batches from the one that holds from on and with an offset below limit, by their
// headers, in milliseconds since 1970; -1 when there is none. ErrOutOfRange: from is below FirstOffset.
func (l *Log) NewestTime(from, limit batch.Offset) (int64, error) {
	var newest int64
	err := l.attempt(func() error {
		newest = -1
		return l.search(from, limit, func(v view, k, n, end int) (done bool, err error) {
			last, err := v.newestUpTo(k, end-1)
			if err != nil || last <= newest {
				return false, err
			}
			before, err := v.newestUpTo(k, n-1)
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
		return 0, fmt.Errorf("find the newest time from offset %d on in log %s: %w", from, l.cfg.Dir, err)
	}
	return newest, nil
}

// search calls in for each segment that has entries from the one that holds from on and below limit, until it is done: they are
// those from number n on and below end.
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
	n, err := v.holds(k, from)
	for done := false; err == nil && !done && k < len(v.segments) && v.segments[k].firstOffset < limit; k, n = k+1, 0 {
		end := v.tailOf(k).entries
		if v.tailOf(k).offset > limit {
			end, err = v.firstRecord(k, func(r record) bool { return r.offset >= limit })
		}
		if err == nil && n < end {
			done, err = in(v, k, n, end)
		}
	}
	return l.late(err, v.segments[0], v.segments[len(v.segments)-1])
}

// holds returns the number of the record in segment number k whose batch holds from, which is proved of a sealed segment.
func (v view) holds(k int, from batch.Offset) (int, error) {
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
		err = s.damage(headerSize, fmt.Sprintf("the index has offset %d in entry %d, and it is not there", from, s.first+Index(n)))
	}
	return n, err
}

// firstSince returns the number of the first record of segment number k up to which there is a timestamp as large. That it is,
// and that the one before it is not, is proved.
func (v view) firstSince(k int, timestamp int64) (int, error) {
	first, err := v.firstRecord(k, func(r record) bool { return r.maxTimestamp >= timestamp })
	for n := first - 1; err == nil && n <= first && n < v.tailOf(k).entries; n++ {
		_, err = v.newestUpTo(k, n)
	}
	return first, err
}

// newestUpTo returns the largest timestamp of segment number k up to and with record n; -1 before the first. Of a sealed segment
// the record comes from a file without a checksum, so it must agree with the one before it and with the batch.
func (v view) newestUpTo(k, n int) (int64, error) {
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
		err = s.damage(int64(r.position), fmt.Sprintf("the index has %d as the largest timestamp up to here, and it is %d", r.maxTimestamp, newest))
	}
	return newest, err
}

// eachHeader calls yield with the header of each batch of segment number k from record n on and below end, until it returns false.
// Each entry, frames too, is compared with its record.
func (v view) eachHeader(k, n, end int, yield func(batch.Header) bool) error {
	var bad error
	err := v.each(k, n, func(r record) bool {
		if n == end {
			return false
		}
		var h batch.Header
		h, bad = v.segments[k].headerAt(r, v.segments[k].first+Index(n))
		n++
		if bad != nil || r.kind != KindBatch {
			return bad == nil
		}
		return yield(h)
	})
	return cmp.Or(err, bad)
}
