package seglog

import (
	"fmt"
	"sort"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// EndOfTerm returns the offset behind the batches of all terms up to t, and the term of the last one of them; 0 when the log has
// none any more. Whoever has read batches of term t from an offset on that is higher has read what was cut off since.
func (l *Log) EndOfTerm(t batch.Term) (end batch.Offset, last batch.Term, err error) {
	err = l.attempt(func() (err error) {
		v := l.view()
		if end, err = v.endOfTerm(t); err == nil && end > v.segments[0].firstOffset {
			last, err = v.termAt(end - 1)
		}
		return l.late(err, v.segments[0], v.segments[len(v.segments)-1])
	})
	if err != nil {
		return 0, 0, fmt.Errorf("find the end of term %d in log %s: %w", t, l.cfg.Dir, err)
	}
	return end, last, nil
}

// endOfTerm is the offset of the first entry of a higher term, which is a frame, and so has that of the batch behind it.
func (v view) endOfTerm(t batch.Term) (end batch.Offset, err error) {
	k := sort.Search(len(v.segments), func(k int) bool { return v.tailOf(k).term > t })
	if k == len(v.segments) {
		return v.tail.offset, nil
	}
	end = v.tailOf(k).offset // in case that the segment has no entry
	sort.Search(v.tailOf(k).entries, func(n int) bool {
		if err != nil {
			return true
		}
		var r record
		_, r, err = v.checked(v.segments[k].first + Index(n))
		if r.term > t {
			end = r.offset
		}
		return r.term > t
	})
	return end, err
}

// termAt is the term of the batch that holds an offset, which must be in the log.
func (v view) termAt(offset batch.Offset) (batch.Term, error) {
	k := sort.Search(len(v.segments), func(k int) bool { return v.segments[k].firstOffset > offset }) - 1
	n, err := v.search(k, offset)
	if err != nil {
		return 0, err
	}
	_, r, err := v.checked(v.segments[k].first + Index(n))
	return r.term, err
}
