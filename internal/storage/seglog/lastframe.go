package seglog

import (
	"fmt"
	"slices"
	"sort"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// framesPerRead is how many entries LastFrameAt reads at a time.
const framesPerRead = 64

// LastFrameAt returns the newest frame that match accepts among those that follow all batches below
// offset and precede the batch at offset, which need not exist yet. It looks at no more than the
// newest limit entries there, and returns ErrNoFrame if none of them matches.
func (l *Log) LastFrameAt(offset batch.Offset, limit int, match func(Entry) bool) (Entry, error) {
	var first, end raftid.Index
	err := l.retryRead(func() (err error) {
		first, end, err = l.entriesAtOffset(offset)
		return err
	})
	if err != nil {
		return Entry{}, fmt.Errorf("find frames at offset %d in log %s: %w", offset, l.cfg.Dir, err)
	}
	if end-first > raftid.Index(limit) {
		first = end - raftid.Index(limit)
	}

	for end > first {
		start := end - min(end-first, framesPerRead)
		found, ok, err := l.lastFrameIn(start, end, match)
		if err != nil || ok {
			return found, err
		}
		end = start
	}
	return Entry{}, ErrNoFrame
}

// entriesAtOffset returns the range of entries that the index lists under offset: the frames before
// the batch at that offset, and the batch.
func (l *Log) entriesAtOffset(offset batch.Offset) (first, end raftid.Index, err error) {
	v := l.view()
	first, err = v.firstIndexFrom(offset)
	if err == nil {
		end, err = v.firstIndexFrom(offset + 1)
	}
	return first, end, l.checkRemoved(err, v.segments[0], v.segments[len(v.segments)-1])
}

// firstIndexFrom returns the first entry that the index lists under offset or a higher one, or else
// the index after the last entry.
func (v view) firstIndexFrom(offset batch.Offset) (raftid.Index, error) {
	k := sort.Search(len(v.segments), func(k int) bool { return v.tailOf(k).offset >= offset })
	if k == len(v.segments) {
		return v.lastIndex() + 1, nil
	}

	n, err := v.firstRecord(k, func(r record) bool { return r.offset >= offset })
	return v.segments[k].first + raftid.Index(n), err
}

// lastFrameIn returns the newest frame in [from, to) that match accepts.
func (l *Log) lastFrameIn(from, to raftid.Index, match func(Entry) bool) (found Entry, ok bool, err error) {
	for from < to {
		entries, err := l.Entries(from, to, maxEntriesReadBytes)
		if err != nil {
			return Entry{}, false, err
		}
		from += raftid.Index(len(entries))

		for _, e := range slices.Backward(entries) {
			if e.Kind != KindBatch && match(e) {
				found, ok = e, true
				break
			}
		}
	}
	return found, ok, nil
}
