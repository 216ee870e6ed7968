package sharecalls

import (
	"github.com/twmb/franz-go/pkg/kbin"

	"github.com/oncemq/oncemq/internal/base/fields"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/share"
)

// This file has the parts of the messages of opHolds and opResolve.

func appendHoldsQuery(b []byte, q share.HoldsQuery) []byte {
	b = kbin.AppendInt64(b, int64(q.From))
	b = kbin.AppendInt32(b, int32(q.Limit))
	return kbin.AppendBool(b, q.RecordKeys)
}

func decodeHoldsQuery(d *fields.Reader, group string) share.HoldsQuery {
	q := share.HoldsQuery{Group: group, From: batch.Offset(d.Int64()), Limit: int(d.Int32()), RecordKeys: d.Flag()}
	d.Require(q.Valid())
	return q
}

func appendHead(b []byte, h share.Head) []byte {
	return kbin.AppendUint32(kbin.AppendInt64(b, int64(h.Offset)), h.Retries)
}

func decodeHead(d *fields.Reader) share.Head {
	return share.Head{Offset: batch.Offset(d.Natural()), Retries: d.Uint32()}
}

func appendResolution(b []byte, r share.Resolution) []byte {
	b = kbin.AppendUuid(b, r.ID)
	b = kbin.AppendBool(b, r.Skip)
	b = kbin.AppendInt32(b, int32(len(r.Heads)))
	for _, h := range r.Heads {
		b = appendHead(b, h)
	}
	return b
}

func decodeResolution(d *fields.Reader, group string) share.Resolution {
	r := share.Resolution{Group: group, ID: d.Uuid(), Skip: d.Flag()}
	for range d.Length(share.HoldsMax) {
		r.Heads = append(r.Heads, decodeHead(d))
	}
	return r
}

func appendHolds(b []byte, page share.HoldsPage) []byte {
	b = kbin.AppendUuid(b, page.ID)
	b = kbin.AppendBool(b, page.More)
	b = kbin.AppendInt32(b, int32(len(page.Keys)))
	for _, h := range page.Keys {
		b = appendHead(b, h.Head)
		b = kbin.AppendInt16(b, int16(h.Attempts))
		b = kbin.AppendInt64(b, h.Waiting)
	}

	b = kbin.AppendInt32(b, int32(len(page.RecordKeys)))
	for _, key := range page.RecordKeys {
		if b = kbin.AppendBool(b, key != nil); key != nil {
			b = kbin.AppendBytes(b, key)
		}
	}
	return b
}

func decodeHolds(d *fields.Reader) (page share.HoldsPage) {
	page.ID = d.Uuid()
	page.More = d.Flag()
	for range d.Length(share.HoldsMax) {
		page.Keys = append(page.Keys, share.Hold{Head: decodeHead(d), Attempts: share.DeliveryCount(d.Int16()), Waiting: d.Natural()})
	}

	for range d.Length(share.KeysMax) {
		var key []byte
		if d.Flag() {
			key = []byte(d.Text(share.KeyBytesMax + 1))
		}
		page.RecordKeys = append(page.RecordKeys, key)
	}
	d.Require(page.RecordKeys == nil || len(page.RecordKeys) == len(page.Keys))
	return page
}

func appendResolved(b []byte, results []share.Resolved) []byte {
	b = kbin.AppendInt32(b, int32(len(results)))
	for _, r := range results {
		b = append(b, byte(r))
	}
	return b
}

func decodeResolved(d *fields.Reader) (results []share.Resolved) {
	for range d.Length(share.HoldsMax) {
		results = append(results, share.Resolved(d.Enum(int(share.NotHeld), int(share.AwaitsDeadLetter))))
	}
	return results
}
