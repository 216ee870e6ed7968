package sharefetch

import (
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/share"
	"github.com/oncemq/oncemq/internal/replication/txnstate"
	"github.com/oncemq/oncemq/internal/security/quota"
	"github.com/oncemq/oncemq/internal/server/request"
)

// decompressedBytesMax ends a turn's description after the batch with which it has decompressed that much.
const decompressedBytesMax = 16 << 20

// trimmer reduces the batches of one delivery to the records that it needs, in place. It does so twice:
// to the described records after each read, and to the acquired ones after the commit. A batch whose
// records are all needed is not decoded for that.
type trimmer struct {
	decompressors *request.Decompressors
	meter         *quota.Meter
	cache         *batchCache
	view          logView

	decompressedBytes int
}

// keepDescribed adds the batches of a read to a description, and appends those with its records to dst.
// The batches may follow dst in its buffer. aborted lists the transactions whose records are gaps.
func (t *trimmer) keepDescribed(dst, batches []byte, aborted []txnstate.Listed, d *description) []byte {
	transactions := abortedTransactions{listed: aborted}
	for h, b := range eachBatch(batches) {
		if d.open(h, transactions.contain(h)) {
			dst = t.describe(dst, b, h, d)
		}

		if t.decompressedBytes >= decompressedBytesMax {
			d.ended = true
		}
		if d.ended {
			break
		}
	}
	return dst
}

// describe is keepDescribed for the open batch.
func (t *trimmer) describe(dst, b []byte, h batch.Header, d *description) []byte {
	var records share.Ranges
	if !d.needsRecords(h) {
		if records = d.add(h, nil); t.staysWhole(h, records) {
			return appendMoved(dst, b)
		}
	}

	err := t.decode(b, h, func(content *decoded) {
		if d.needsRecords(h) {
			records = d.add(h, content)
		}

		// With keys, the leader may pass over any record, which a later fetch then needs.
		if d.hasher != nil || records.Len() < int64(h.Count) {
			t.cache.add(t.view, content)
		}
		dst = content.appendTrimmed(dst, records)
	})
	if err == nil {
		return dst
	}
	t.cache.addHeader(t.view, h)

	// Without keys, a batch that cannot be decoded proves no gap. It is delivered whole, so that its members
	// see the error and the delivery limit applies.
	switch {
	case d.hasher != nil:
		d.fail()
		return dst
	case d.needsRecords(h):
		d.add(h, nil)
	}
	return appendMoved(dst, b)
}

// keepAcquired returns the beginning of batches, to which it has moved the acquired records.
func (t *trimmer) keepAcquired(batches []byte, acquired []share.Acquired) []byte {
	kept := batches[:0]
	records := make(share.Ranges, 0, 8)
	for h, b := range eachBatch(batches) {
		for len(acquired) > 0 && acquired[0].Next <= h.BaseOffset {
			acquired = acquired[1:]
		}
		if len(acquired) == 0 {
			break
		}

		records = records[:0]
		for i := 0; i < len(acquired) && acquired[i].First < h.NextOffset(); i++ {
			records = append(records, acquired[i].Within(share.Range{First: h.BaseOffset, Next: h.NextOffset()}))
		}
		kept = t.appendTrimmed(kept, b, h, records)
	}
	return kept
}

// appendTrimmed is decoded.appendTrimmed for any batch. One that cannot be decoded stays whole.
func (t *trimmer) appendTrimmed(dst, b []byte, h batch.Header, records share.Ranges) []byte {
	if len(records) == 0 {
		return dst
	}
	if !t.staysWhole(h, records) && t.decode(b, h, func(content *decoded) { dst = content.appendTrimmed(dst, records) }) == nil {
		return dst
	}
	return appendMoved(dst, b)
}

// staysWhole reports whether a batch is sent without decoding: if all its records are needed, or if it
// was decoded lately and the cache could not keep the result.
func (t *trimmer) staysWhole(h batch.Header, records share.Ranges) bool {
	if records.Len() >= int64(h.Count) {
		return true
	}
	known, content := t.cache.find(t.view, h.BaseOffset)
	return known == h && content == nil
}

// decode calls use with the content of batch b, which is valid only during the call.
func (t *trimmer) decode(b []byte, h batch.Header, use func(*decoded)) error {
	// The header has the CRC, so it differs if b is trimmed or compacted.
	if known, cached := t.cache.find(t.view, h.BaseOffset); cached != nil && known == h {
		defer t.meter.StartWork().End()
		use(cached)
		return nil
	}

	return t.decompressors.Decompress(t.meter, b, h, func(plain []byte) error {
		if h.Codec() != 0 {
			t.decompressedBytes += len(plain)
		}

		content, err := newDecoded(b, h, plain)
		if err == nil {
			use(content)
		}
		return err
	})
}
