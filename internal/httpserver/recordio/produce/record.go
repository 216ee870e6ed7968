package produce

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/recordclient"
)

// Record is a record to produce.
type Record struct {
	// Partition, if nil, is chosen as in Java's client by Key, or else by the idempotency key, also
	// if that is in Headers or, with dedup.by=content, is Value.
	Partition      *int32
	Key, Value     []byte // nil for null
	Headers        []kgo.RecordHeader
	IdempotencyKey []byte // nil for none, and otherwise not empty
	// Timestamp is in Unix milliseconds, or nil for the time at which the batch is built.
	Timestamp *int64
}

// timestampAt returns the record's timestamp in a batch that is built at now.
func (r *Record) timestampAt(now int64) int64 {
	if r.Timestamp != nil {
		return *r.Timestamp
	}
	return now
}

// checkKey returns ErrKeyIgnored unless t would read the record's IdempotencyKey.
func (r *Record) checkKey(t *topic) error {
	var reason string
	switch by := t.Keys.By; {
	case r.IdempotencyKey == nil, by == recordclient.ByHeader, by == recordclient.ByKey && bytes.Equal(r.Key, r.IdempotencyKey):
		return nil
	case by == recordclient.ByKey:
		reason = "with dedup.by=key, the record key must equal it"
	case by == recordclient.ByNone:
		reason = fmt.Sprintf("it has dedup.by=none; run `oncemq topic alter %s --idempotency-keys`", t.Name)
	default:
		reason = fmt.Sprintf("it has dedup.by=%s; run `oncemq topic alter %s --config dedup.by=none`, which forgets its keys, "+
			"and then `oncemq topic alter %[2]s --idempotency-keys`", by, t.Name)
	}
	return fmt.Errorf("%w: %s", recordclient.ErrKeyIgnored, reason)
}

// addsHeader reports whether IdempotencyKey is sent as a header. That header comes last, because
// the last one of its name counts.
func (r *Record) addsHeader(keys wire.KeySource) bool {
	return r.IdempotencyKey != nil && keys.By == recordclient.ByHeader
}

// dedupKey returns what a partition with these settings recognizes the record by, or a part of that
// for dedup.by=content. It is empty if the partition does not check the record.
func (r *Record) dedupKey(keys wire.KeySource) []byte {
	switch {
	case keys.By == recordclient.ByNone:
		return nil
	case r.addsHeader(keys):
		return r.IdempotencyKey
	case keys.By == recordclient.ByHeader:
		return recordclient.KeyInHeaders(recordclient.Headers(r.Headers), keys)
	case keys.By == recordclient.ByKey || len(r.Key) > 0 || len(r.Value) == 0:
		return r.Key
	}
	return r.Value
}

// partitionKey returns the bytes whose hash selects the partition, or nil if any will do.
func (r *Record) partitionKey(keys wire.KeySource) []byte {
	if r.Key != nil {
		return r.Key
	}
	return r.dedupKey(keys)
}

// size returns an upper bound on the bytes of the record in a batch.
func (r *Record) size(keys wire.KeySource) int {
	const perRecord, perHeader = 32, 10
	size := perRecord + len(r.Key) + len(r.Value)
	for _, h := range r.Headers {
		size += perHeader + len(h.Key) + len(h.Value)
	}
	if r.addsHeader(keys) {
		size += perHeader + len(keys.Header) + len(r.IdempotencyKey)
	}
	return size
}

// appendTo appends the record as it is in a batch.
func (r *Record) appendTo(dst []byte, offsetDelta int32, timestampDelta int64, keys wire.KeySource) []byte {
	start := len(dst)
	headers := int32(len(r.Headers))
	if r.addsHeader(keys) {
		headers++
	}

	// The length comes first, and its own size is known only at the end. Two bytes suit most records.
	dst = append(dst, 0, 0, 0) // with the attributes
	dst = kbin.AppendVarlong(dst, timestampDelta)
	dst = kbin.AppendVarint(dst, offsetDelta)
	dst = kbin.AppendVarintBytes(dst, r.Key)
	dst = kbin.AppendVarintBytes(dst, r.Value)

	dst = kbin.AppendVarint(dst, headers)
	for _, h := range r.Headers {
		dst = kbin.AppendVarintString(dst, h.Key)
		dst = kbin.AppendVarintBytes(dst, h.Value)
	}
	if r.addsHeader(keys) {
		dst = kbin.AppendVarintString(dst, keys.Header)
		dst = kbin.AppendVarintBytes(dst, r.IdempotencyKey)
	}

	var buffer [binary.MaxVarintLen32]byte
	length := kbin.AppendVarint(buffer[:0], int32(len(dst)-start-2))
	return slices.Replace(dst, start, start+2, length...)
}
