// Package render gives scanned records the JSON forms of the HTTP API.
//
// A Preview is cut to a size that suits a list, and a Whole is not. Both copy what they keep, so they
// outlive their batch. Either can carry a key and a value that are Decoded with a schema registry.
package render

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"unicode/utf8"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/recordjson"
	"github.com/oncemq/oncemq/internal/kafka/schemaregistry"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/recordclient"
)

// PageBytesMax limits the records of a page, unless it has only one.
const PageBytesMax = 1 << 20

// Limits of a preview. headersBytesMax covers the names and values of all its headers.
const (
	keyBytesMax     = 1 << 10
	valueBytesMax   = 8 << 10
	headersMax      = 64
	headersBytesMax = 4 << 10
)

// Preview is a record whose key, value and headers may be cut.
type Preview struct {
	Partition int32 `json:"partition"`
	Offset    int64 `json:"offset"`
	Timestamp int64 `json:"ts"` // Unix milliseconds; -1 for none
	// TimestampType is "create" for the producer's time and "logappend" for the broker's.
	TimestampType string           `json:"tstype"`
	Key           recordjson.Bytes `json:"key"`
	Value         recordjson.Bytes `json:"value"`
	Headers       []Header         `json:"headers"`
	// KeyBytes and ValueBytes are the sizes before the cut, or nil for null.
	KeyBytes   *int `json:"key_bytes"`
	ValueBytes *int `json:"value_bytes"`
	Truncated  bool `json:"truncated"`
	// ProducerID, Epoch and Sequence are nil unless the producer was idempotent.
	ProducerID *int64 `json:"producer_id"`
	Epoch      *int16 `json:"epoch"`
	Sequence   *int32 `json:"sequence"`
	// IdempotencyKey is what the topic's current dedup.by reads from a header or the key, or nil.
	IdempotencyKey recordjson.Bytes `json:"idempotency_key"`
	// DecodedKey and DecodedValue are nil unless there is a schema registry and the data is in its
	// wire format. They are cut like a value.
	DecodedKey   *Decoded `json:"decoded_key,omitempty"`
	DecodedValue *Decoded `json:"decoded_value,omitempty"`

	// wire has the copies that KeepWire made for DecodeWire.
	wire schemaregistry.Record
}

// Header is a header of a Preview.
type Header struct {
	Name  recordjson.Bytes `json:"name"`
	Value recordjson.Bytes `json:"value"`
}

// NewPreview copies what it keeps of e.
func NewPreview(partition int32, e *recordclient.Entry, keys wire.KeySource) *Preview {
	p := &Preview{
		Partition:     partition,
		Offset:        int64(e.Offset),
		Timestamp:     e.Timestamp,
		TimestampType: timestampType(e),
		Headers:       []Header{},
	}

	h := e.Batch
	if h.ProducerID >= 0 {
		sequence := batch.AddSequence(h.BaseSequence, int32(e.Offset-h.BaseOffset))
		p.ProducerID = new(int64(h.ProducerID))
		p.Epoch = new(int16(h.ProducerEpoch))
		p.Sequence = new(int32(sequence))
	}

	p.Truncated = e.Unreadable
	if e.Unreadable {
		return p
	}

	p.Key = p.cut(e.Key, keyBytesMax)
	p.KeyBytes = sizeOf(e.Key)
	p.Value = p.cut(e.Value, valueBytesMax)
	p.ValueBytes = sizeOf(e.Value)

	room := headersBytesMax
	for name, value := range e.Headers() {
		room -= len(name)
		if room < 0 || len(p.Headers) == headersMax {
			p.Truncated = true
			break
		}
		kept := p.cut(value, min(room, keyBytesMax))
		p.Headers = append(p.Headers, Header{Name: bytes.Clone(name), Value: kept})
		room -= len(kept)
	}

	var key []byte
	switch keys.By {
	case recordclient.ByHeader:
		key = recordclient.KeyInHeaders(e.Headers(), keys)
	case recordclient.ByKey:
		key = e.Key
	}
	if len(key) > 0 {
		p.IdempotencyKey = p.cut(key, keyBytesMax)
	}
	return p
}

// Decode adds the decoded forms of the record's whole key and value to p. ctx limits only the wait
// for a schema. A failure becomes the error of that form.
func (p *Preview) Decode(ctx context.Context, schemas *schemaregistry.Decoder, r schemaregistry.Record) {
	p.DecodedKey = cmp.Or(Decode(ctx, schemas, r.Key, valueBytesMax), p.DecodedKey)
	p.DecodedValue = cmp.Or(Decode(ctx, schemas, r.Value, valueBytesMax), p.DecodedValue)
	p.wire = schemaregistry.Record{}
}

// DecodeWire is Decode for the copies that KeepWire made.
func (p *Preview) DecodeWire(ctx context.Context, schemas *schemaregistry.Decoder) {
	p.Decode(ctx, schemas, p.wire)
}

// wirePages is how many times PageBytesMax a page may hold for DecodeWire.
const wirePages = 4

var errTooLargeForPreview = errors.New("too large to decode in a preview")

// KeepWire copies the key and the value of e if they are in the wire format. They can then be
// decoded once the page is chosen, and without holding a batch during a wait for the registry.
func (p *Preview) KeepWire(topic string, e *recordclient.Entry) {
	keep := func(data schemaregistry.Data) (kept schemaregistry.Data, _ *Decoded) {
		switch {
		case e.Unreadable || !data.Framed():
			return kept, nil
		case data.Size() <= wirePages*PageBytesMax:
			return data.Clone(), nil
		case data.LikelyFramed():
			return kept, undecoded(data, errTooLargeForPreview)
		}
		return kept, nil
	}

	r := Encoded(topic, &e.Record)
	p.wire.Key, p.DecodedKey = keep(r.Key)
	p.wire.Value, p.DecodedValue = keep(r.Value)
}

func timestampType(e *recordclient.Entry) string {
	return recordjson.TimestampType(e.Batch.AppendTime() != 0)
}

func sizeOf(b []byte) *int {
	if b == nil {
		return nil
	}
	return new(len(b))
}

// cut copies at most limit bytes of b.
func (p *Preview) cut(b []byte, limit int) []byte {
	p.Truncated = p.Truncated || len(b) > limit
	return bytes.Clone(prefix(b, limit))
}

// prefix returns at most limit bytes of b. It splits no UTF-8 character, so that text stays text.
func prefix(b []byte, limit int) []byte {
	if len(b) <= limit {
		return b
	}
	end := limit
	for end > max(limit-utf8.UTFMax+1, 0) && !utf8.RuneStart(b[end]) {
		end--
	}
	return b[:end]
}

// recordBytes estimates the memory of a record on a page, without its key, value and headers.
const recordBytes = 256

// Size returns the bytes for which p counts toward PageBytesMax.
func (p *Preview) Size() int {
	const perHeader = 48
	size := recordBytes + len(p.Key) + len(p.Value) + len(p.IdempotencyKey)
	size += p.DecodedKey.size() + p.DecodedValue.size() + (p.wire.Key.Size()+p.wire.Value.Size())/wirePages
	for _, h := range p.Headers {
		size += perHeader + len(h.Name) + len(h.Value)
	}
	return size
}
