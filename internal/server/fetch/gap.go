package fetch

import (
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/security/quota"
	"github.com/oncemq/oncemq/internal/server/request"
)

// This file takes consumers across the offset gap at the end of a batch. Dropped duplicates leave
// such a gap, and so do a mirror's copier and an accepted loss in a compacted prefix.
//
// The position of librdkafka, franz-go and kafkajs follows records, including control records, and
// ignores where a batch ends. So a gap at the end of the log would keep it below the high watermark,
// for which applications wait. For example, the batch [a, b, a] has the offsets 0 to 2 and two
// records. The response has that batch with the offsets 0 to 1, and then a gap marker at offset 2.
//
// Consumers also commit offsets inside such a gap, from where the batch has no record to offer.
// kafka-go would fetch a compressed one again and again, and librdkafka reports MESSAGE_TOO_LARGE
// after ten such fetches. A fetch from the gap therefore starts at the next batch, or gets only the
// marker if there is none. A client without markers instead waits as if there were no data, and then
// gets the batch, from whose header it can learn that it has reached the end.

// gapMarkerVersionMin is the first version of Fetch that gets gap markers. The Reader of kafka-go
// sends up to v10 and kafka-python 2.0.2 sends v4, and both return a marker as a record. Every
// librdkafka whose position follows markers, which is 1.4 and later, sends at least v11.
const gapMarkerVersionMin = 11

// findGap sets gapEnd and returns true if the fetch offset is behind the last record of its batch.
// After an error the fetch goes on as planned, and its own read reports what is wrong.
func (p *fetchedPartition) findGap(h *Handler, c *request.Call) bool {
	p.searched = true

	hasRecord := true
	header, err := h.withBatch(c, p.partition, p.from, func(b []byte, header batch.Header) error {
		if p.from < header.BaseOffset+batch.Offset(header.Count) {
			return nil // the records reach at least this far
		}
		last, err := h.lastRecord(c.Meter, b, header)
		hasRecord = last >= p.from
		return err
	})
	if err != nil || hasRecord {
		return false
	}

	p.gapEnd = header.NextOffset()
	p.gapTerm = header.Term
	return true
}

// lastRecord returns the offset of the last record of batch b. It fails like eachRecord.
func (h *Handler) lastRecord(meter *quota.Meter, b []byte, header batch.Header) (last batch.Offset, err error) {
	err = h.eachRecord(meter, b, header, func(r record.Record) bool {
		last = r.Offset
		return false
	})
	return last, err
}

// inLastGap reports whether the fetch offset is in a gap that reaches the end of what the consumer
// may read.
func (p *fetchedPartition) inLastGap() bool { return p.gapEnd > 0 && p.gapEnd >= p.end() }

// getsOnlyMarker reports whether a gap marker is all that is left for the consumer.
func (p *fetchedPartition) getsOnlyMarker() bool { return p.markers && p.inLastGap() }

// start returns the offset from which to read.
func (p *fetchedPartition) start() batch.Offset {
	if p.inLastGap() {
		return p.from
	}
	return max(p.from, p.gapEnd)
}

// markLastGap takes a response that ends with the batch at byte at. If that batch ends the log with
// a gap, it shortens the batch to its records and appends a gap marker.
func (p *fetchedPartition) markLastGap(h *Handler, response []byte, at int) []byte {
	b := response[at:]
	header, ok := batch.ParseHeader(b)
	if !ok || !header.HasGaps() || header.NextOffset() < p.end() {
		return response
	}

	// The time to encode a response is metered as a whole.
	last, err := h.lastRecord(nil, b, header)
	if err != nil || last >= header.LastOffset() {
		return response
	}

	if last < p.from { // findGap has had no memory
		response = response[:at]
	} else {
		batch.SetLastOffset(b, last)
	}
	return append(response, batch.NewGapMarker(header.LastOffset(), header.Term)...)
}
