package keyrules

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"hash"
	"math"
	"slices"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
)

// This file says whether a record is a retry of another one. Equal bytes cannot be required,
// because clients build a retry again: kafkajs gives it new timestamps, and old versions of sarama
// run their interceptors and encoders once more. So the retry can have one more header, a second
// idempotency key after the first, or the fields of its value in another order.
//
// If the original has an idempotency key, that alone decides. Otherwise a record is a retry unless
// it has another record key or value, or an idempotency key.

// Likeness is what a comparison has found out about a batch or record that may be a retry. The
// highest value of the parts of a batch is that of the whole.
type Likeness uint8

// The values of Likeness.
const (
	// SameRecords is a retry that differs at most in timestamps and compression.
	SameRecords Likeness = iota
	// ChangedHeaders is a retry that differs only in headers, and has the same idempotency key.
	ChangedHeaders
	// ChangedPayloads is a retry that has the same idempotency key, and another record key or
	// value.
	ChangedPayloads
	// ChangedKeys is a retry whose last idempotency key is not that of its original.
	ChangedKeys
	// UnknownRecords means that the comparison is incomplete, and has not found OtherRecords.
	UnknownRecords
	// OtherRecords is proven to be no retry.
	OtherRecords
)

// maxOutlineItems limits the records and header occurrences of an outline, and so its memory to
// about 8 MiB. A batch of the default maximum size has fewer, unless it is compressed.
const maxOutlineItems = 1 << 17

// CompareRetry compares each record of the batch stored with the one that has its offset delta in
// the batch sent. stored may have lost records to idempotency keys or compaction. Both must start
// with a valid header. It fails as Scheme.ExtractBatch does, with UnknownRecords.
func (c *Codecs) CompareRetry(s Settings, stored, sent []byte) (Likeness, error) {
	storedHeader, _ := batch.ParseHeader(stored)
	sentHeader, _ := batch.ParseHeader(sent)

	// Most clients send a retry with the same bytes.
	if storedHeader.Codec() == sentHeader.Codec() && bytes.Equal(stored[batch.HeaderSize:], sent[batch.HeaderSize:]) {
		return SameRecords, nil
	}

	originals, err := c.outline(s, stored)
	if err != nil {
		return UnknownRecords, err
	}
	retries, err := c.outline(s, sent)
	if err != nil {
		return UnknownRecords, err
	}

	result := SameRecords
	if len(originals) < int(storedHeader.Count) {
		result = UnknownRecords
	}
	for _, original := range originals {
		// The batch sent has no offset gaps, but its outline may end early.
		if int(original.delta) >= len(retries) {
			return max(result, UnknownRecords), nil
		}
		result = max(result, original.compare(&retries[original.delta]))
	}
	return result, nil
}

// FindResent returns the offset of a record in the batch stored of which the first record of the
// batch sent could be a retry, or -1. It has the requirements and errors of CompareRetry.
func (c *Codecs) FindResent(s Settings, stored, sent []byte) (batch.Offset, error) {
	originals, storedErr := c.outline(s, stored)
	resent, sentErr := c.outline(s, sent)
	if err := cmp.Or(storedErr, sentErr); err != nil || len(resent) == 0 {
		return -1, err
	}

	h, _ := batch.ParseHeader(stored)
	for _, original := range originals {
		if original.compare(&resent[0]) != OtherRecords {
			return h.BaseOffset + batch.Offset(original.delta), nil
		}
	}
	return -1, nil
}

// fieldHash is the start of the SHA-256 of some fields of a record. 0 means that there are none.
type fieldHash uint64

// recordOutline has what a comparison needs of a record.
type recordOutline struct {
	delta int32
	// headerKey is the idempotency key in the header dedup.header, on any topic. headerKeys has
	// every occurrence of that header.
	headerKey  fieldHash
	headerKeys []fieldHash
	// recordKey is set if the record key is the idempotency key.
	recordKey fieldHash
	// payload covers the record key and the value, and headers all headers.
	payload, headers fieldHash
}

// compare says whether sent is a retry of the record o.
func (o *recordOutline) compare(sent *recordOutline) Likeness {
	switch {
	case !o.hasRetry(sent):
		return OtherRecords
	case sent.headerKey != o.headerKey:
		return ChangedKeys
	case sent.payload != o.payload:
		return ChangedPayloads
	case sent.headers != o.headers:
		return ChangedHeaders
	default:
		return SameRecords
	}
}

func (o *recordOutline) hasRetry(sent *recordOutline) bool {
	switch {
	case o.recordKey != sent.recordKey:
		return false
	case o.headerKey != 0:
		// A delayed attempt can arrive after its own retry, which then has more keys.
		isEarlier := sent.payload == o.payload && slices.Contains(o.headerKeys, sent.headerKey)
		return isEarlier || slices.Contains(sent.headerKeys, o.headerKey)
	case o.recordKey != 0:
		return true
	default:
		return sent.payload == o.payload && sent.headerKey == 0
	}
}

// outline returns the outlines of the records of batch b, or of the first ones at maxOutlineItems.
//
// Batches are compared by their outlines, because large ones are decompressed into shared memory.
// Two callers that each waited for the memory for a second batch could wait forever.
func (c *Codecs) outline(s Settings, b []byte) ([]recordOutline, error) {
	h, _ := batch.ParseHeader(b)
	f := c.get()
	defer c.put(f)
	plain, err := f.Parse(b, h)
	if err != nil {
		return nil, err
	}

	inHeader := &Scheme{by: ByHeader, header: s.Header, ignoreCase: s.IgnoreCase}
	hasher := fieldHasher{hash: sha256.New()}
	var outlines []recordOutline
	items := 0
	for r := range record.All(plain, h) { // Parse has checked them
		o := recordOutline{delta: int32(r.Offset - h.BaseOffset), headerKey: hasher.key(inHeader.KeyOf(&r))}
		if s.By == ByKey {
			o.recordKey = hasher.key(r.Key)
		}

		hasher.add(r.Key)
		hasher.add(r.Value)
		o.payload = hasher.finish()

		for name, value := range r.Headers() {
			hasher.add(name)
			hasher.add(value)
		}
		o.headers = hasher.finish()

		for name, value := range r.Headers() {
			if len(value) > 0 && inHeader.isKeyHeader(name) && len(o.headerKeys) < maxOutlineItems {
				o.headerKeys = append(o.headerKeys, hasher.key(value))
			}
		}

		items += 1 + len(o.headerKeys)
		if items > maxOutlineItems {
			break
		}
		outlines = append(outlines, o)
	}
	return outlines, nil
}

// fieldHasher computes one fieldHash after another.
type fieldHasher struct {
	hash  hash.Hash
	space [sha256.Size]byte
}

// add adds a field, whose null value differs from its empty one.
func (h *fieldHasher) add(field []byte) {
	length := uint32(len(field))
	if field == nil {
		length = math.MaxUint32
	}

	h.hash.Write(order.AppendUint32(h.space[:0], length))
	h.hash.Write(field)
}

// finish returns the hash of the fields that were added since its last call. It is never 0.
func (h *fieldHasher) finish() fieldHash {
	sum := h.hash.Sum(h.space[:0])
	h.hash.Reset()
	return fieldHash(order.Uint64(sum) | 1)
}

// key returns the hash of an idempotency key, or 0 if it is empty.
func (h *fieldHasher) key(key []byte) fieldHash {
	if len(key) == 0 {
		return 0
	}
	h.add(key)
	return h.finish()
}
