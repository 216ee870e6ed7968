package fetch

import (
	"context"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// This file holds the two steps of a ListOffsets request with wire.RequestKeyLookup.

func supportsKeyLookup(topic *metadata.Topic) bool {
	by := settings.TopicKeys(topic.Settings).By
	return by == settings.KeyByHeader || by == settings.KeyByKey
}

// findKey asks the partition for an idempotency key. The partition confirms its leadership itself.
func (l *lookup) findKey(ctx context.Context, key []byte) {
	if len(key) == 0 || len(key) > wire.LookupKeyBytesMax || !supportsKeyLookup(l.topic) {
		l.code = errcode.InvalidRequest
		return
	}
	switch held, err := l.leader.LookUpKey(ctx, key); {
	case err != nil:
		l.code = errcode.OfRead(err)
	case held != nil:
		l.found.offset, l.keyWindow = held.Offset, held.Remaining
	}
}

// readTimestamp adds the timestamp of the record that findKey has found, unless retention or
// compaction has removed that record.
func (l *lookup) readTimestamp(h *Handler, c *request.Call) {
	at := l.found.offset
	if at < 0 {
		return
	}
	_, err := h.withBatch(c, l.leader, at, func(b []byte, header batch.Header) error {
		return h.eachRecord(c.Meter, b, header, func(r record.Record) bool {
			if r.Offset == at {
				l.found.timestamp = r.Timestamp
			}
			return r.Offset >= at
		})
	})
	if err != nil && at >= l.leader.Status().LogStart {
		h.LogStorageError("idempotency key lookup failed", l.topic, l.requested.Partition, at, err)
		l.code, l.found = searchCode(err), noOffset
	}
}
