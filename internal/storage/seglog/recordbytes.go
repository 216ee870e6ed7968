package seglog

import (
	"fmt"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// RecordBytes returns the size of a segment's batches and their keys frames from an offset on, without
// the entries that store no record. of comes from Segments, and later entries are not counted. It reads
// the segment's index, and returns ErrOutOfRange if the log no longer has the segment.
func (l *Log) RecordBytes(of SegmentInfo, from batch.Offset) (bytes int64, err error) {
	err = l.retryRead(func() error {
		v := l.view()
		k := v.segmentOf(of.First)
		if k < 0 || v.segments[k].first != of.First {
			return ErrOutOfRange
		}
		bytes = 0
		return l.checkRemoved(v.each(k, 0, func(r record) bool {
			if r.offset >= from && r.end() <= of.Bytes && (r.kind == KindBatch || r.kind == KindKeys) {
				bytes += int64(r.length)
			}
			return true
		}), v.segments[k])
	})
	if err != nil {
		return 0, fmt.Errorf("measure segment %d of log %s: %w", of.First, l.cfg.Dir, err)
	}
	return min(bytes, of.Bytes), nil // the index has no checksum
}
