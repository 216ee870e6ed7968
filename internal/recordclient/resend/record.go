package resend

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/kafka/recordjson"
	"github.com/oncemq/oncemq/internal/recordclient"
)

// oldKeyHeader is the header of a resent record that has its old idempotency key.
const oldKeyHeader = "oncemq.resent.from"

// DefaultKey returns the new idempotency key of a whole conflict. It depends only on the old key
// and the payload, because the same conflict can be kept several times. It must never change: a
// repeat through another release would be stored again.
func DefaultKey(conflict *adminapi.Conflict) []byte {
	h := sha256.New()
	for _, field := range [][]byte{conflict.IdempotencyKey, conflict.Key, conflict.Value} {
		h.Write(kbin.AppendNullableBytes(nil, field))
	}
	return fmt.Appendf(nil, "resent-%x", h.Sum(nil)[:16])
}

// newRecord returns the record of a conflict with a new key, or with DefaultKey if key is nil.
func newRecord(conflict *adminapi.Conflict, key []byte, t recordclient.Topic) (*outgoing, error) {
	if err := check(conflict, key, t); err != nil {
		return nil, err
	}
	if key == nil {
		key = DefaultKey(conflict)
	}

	// The producer's partition keeps the record with the others of its record key, and stays the same
	// when partitions are added.
	r := &outgoing{partition: conflict.Partition, key: conflict.Key, value: conflict.Value, idempotencyKey: key}
	for _, h := range conflict.Headers {
		name := string(h.Name)
		isKey := name == t.Keys.Header || t.Keys.IgnoreCase && strings.EqualFold(name, t.Keys.Header)
		if !isKey || t.Keys.By != recordclient.ByHeader {
			r.headers = append(r.headers, [2][]byte{h.Name, h.Value})
		}
	}
	r.headers = append(r.headers, [2][]byte{[]byte(oldKeyHeader), conflict.IdempotencyKey})

	if t.Keys.By == recordclient.ByHeader {
		r.headers = append(r.headers, [2][]byte{[]byte(t.Keys.Header), key})
	} else {
		r.key = key
		keyHash := kgo.StickyKeyPartitioner(nil).ForTopic("")
		r.partition = int32(keyHash.Partition(&kgo.Record{Key: key}, len(t.Leaders)))
	}
	return r, nil
}

// check returns an error if a conflict cannot be sent with a key, which may be nil.
func check(conflict *adminapi.Conflict, key []byte, t recordclient.Topic) error {
	switch {
	case conflict.Truncated:
		return fmt.Errorf("%w: a super user can consume it from %s", ErrTruncated, adminclient.ConflictsTopic)
	case t.Keys.By != recordclient.ByHeader && t.Keys.By != recordclient.ByKey:
		return fmt.Errorf("%w: it has dedup.by=%s, and a resend needs dedup.by=header or key", recordclient.ErrKeyIgnored, t.Keys.By)
	case key == nil && t.Keys.By == recordclient.ByKey:
		return fmt.Errorf("%w: with dedup.by=key it replaces the record key, so it must be given", ErrInvalidKey)
	case key == nil:
		return nil
	case bytes.Equal(key, conflict.IdempotencyKey):
		return fmt.Errorf("%w: it is the conflict's own", ErrInvalidKey)
	case recordjson.CheckIdempotencyKey(key) != nil:
		return fmt.Errorf("%w: it must not be blank, and may have at most %d bytes", ErrInvalidKey, recordjson.IdempotencyKeyBytesMax)
	}
	return nil
}

// outgoing is a record to store.
type outgoing struct {
	partition                  int32
	key, value, idempotencyKey []byte
	headers                    [][2][]byte // names and values
}

// encode returns a batch with the record. It has the current time, like any new record. It needs no
// producer ID, because the idempotency key makes a retry safe.
func (r *outgoing) encode(now time.Time) []byte {
	b := record.AppendWithHeaders(make([]byte, batch.HeaderSize), 0, r.key, r.value, func(yield func(name, value []byte) bool) {
		for _, h := range r.headers {
			if !yield(h[0], h[1]) {
				return
			}
		}
	})
	batch.PutHeader(b, 1, now.UnixMilli())
	return b
}
