package fetch

import (
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/server/request"
)

// A batch whose last records were duplicates ends with a gap, and consumers commit offsets inside
// it. From there the batch has no record to offer. kafka-go would fetch a compressed one again and
// again, and librdkafka reports an error after ten such fetches. A fetch from the gap therefore
// starts at the next batch. At the log end it waits as if there were no data, and then returns the
// batch, from whose header the other clients learn that they have reached the end.

// findGap sets gapEnd and returns true if the fetch offset is behind the last record of its batch.
// After an error the fetch goes on as planned, and its own read reports what is wrong.
func (p *fetchedPartition) findGap(h *Handler, c *request.Call) bool {
	p.searched = true
	hasRecord := true
	header, err := h.withBatch(c, p.partition, p.from, func(b []byte, header batch.Header) error {
		if p.from < header.BaseOffset+batch.Offset(header.Count) {
			return nil // the records reach at least this far
		}
		return h.eachRecord(b, header, func(r record.Record) bool {
			hasRecord = r.Offset >= p.from
			return hasRecord
		})
	})
	if err != nil || hasRecord {
		return false
	}
	p.gapEnd = header.NextOffset()
	return true
}

// inLastGap reports whether the fetch offset is in a gap that reaches the high watermark.
func (p *fetchedPartition) inLastGap() bool { return p.gapEnd > 0 && p.gapEnd >= p.highWatermark }

// start returns the offset from which to read.
func (p *fetchedPartition) start() batch.Offset {
	if p.inLastGap() {
		return p.from
	}
	return max(p.from, p.gapEnd)
}
