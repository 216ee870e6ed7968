package seglog

import (
	"fmt"
	"sort"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// EndOfTerm returns the offset after the last batch with a term of at most t, and that batch's
// term, or 0 if the log no longer has such a batch. A consumer whose position in term t is beyond
// end has read data that was truncated since.
func (l *Log) EndOfTerm(t batch.Term) (end batch.Offset, last batch.Term, err error) {
	err = l.retryRead(func() (err error) {
		v := l.view()
		if end, err = v.endOfTerm(t); err == nil && end > v.segments[0].firstOffset {
			last, err = v.termAt(end - 1)
		}
		return l.checkRemoved(err, v.segments[0], v.segments[len(v.segments)-1])
	})
	if err != nil {
		return 0, 0, fmt.Errorf("find end of term %d in log %s: %w", t, l.cfg.Dir, err)
	}
	return end, last, nil
}

// endOfTerm returns the offset of the first entry with a term above t. That entry is a frame, so it
// has the offset of the next batch.
func (v view) endOfTerm(t batch.Term) (end batch.Offset, err error) {
	k := sort.Search(len(v.segments), func(k int) bool { return v.tailOf(k).term > t })
	if k == len(v.segments) {
		return v.tail.offset, nil
	}
	end = v.tailOf(k).offset // for an empty segment
	sort.Search(v.tailOf(k).entries, func(n int) bool {
		if err != nil {
			return true
		}
		var r record
		_, r, err = v.findVerified(v.segments[k].first + Index(n))
		if r.term > t {
			end = r.offset
		}
		return r.term > t
	})
	return end, err
}

// termAt returns the term of the batch that holds offset, which must be in the log.
func (v view) termAt(offset batch.Offset) (batch.Term, error) {
	k := sort.Search(len(v.segments), func(k int) bool { return v.segments[k].firstOffset > offset }) - 1
	n, err := v.search(k, offset)
	if err != nil {
		return 0, err
	}
	_, r, err := v.findVerified(v.segments[k].first + Index(n))
	return r.term, err
}
