package schemaregistry

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
)

const (
	// headerBytes is the size of the usual prefix: a zero byte and a schema ID.
	headerBytes = 5
	// guidHeaderBytes is the size of the other prefix: the byte 1 and a GUID.
	guidHeaderBytes = 17
	longBytes       = 8
)

var (
	errInvalidHeader = errors.New("the schema ID header has neither an ID nor a GUID")
	// Apicurio has global IDs and content IDs. Its Confluent-compatible API serves one kind or the
	// other, depending on its configuration, so a lookup could return the wrong schema.
	errApicurio = errors.New("the schema is named in an Apicurio header, which Confluent's API cannot resolve")
)

// Record is the key and the value of a record, each with what it takes to find its schema.
type Record struct{ Key, Value Data }

// Data is a key or a value. The zero Data is null.
type Data struct {
	// Bytes are the stored bytes.
	Bytes []byte

	topic    string
	isKey    bool
	idHeader []byte // the value of Confluent's header, or nil
	apicurio bool   // a header of Apicurio names the schema
}

// NewRecord returns a Record that refers to the given slices. If headers is nil, the caller may pass
// each header to ReadHeader instead.
func NewRecord(topic string, key, value []byte, headers iter.Seq2[[]byte, []byte]) Record {
	r := Record{
		Key:   Data{Bytes: key, topic: topic, isKey: true},
		Value: Data{Bytes: value, topic: topic},
	}
	if headers == nil {
		return r
	}

	read := r // escapes to the heap, which a call without headers avoids
	for name, value := range headers {
		read.ReadHeader(name, value)
	}
	return read
}

// ReadHeader notes a header that names a schema. The last header of a name counts.
func (r *Record) ReadHeader(name, value []byte) {
	switch string(name) {
	case "__key_schema_id":
		r.Key.idHeader = value
	case "__value_schema_id":
		r.Value.idHeader = value
	case "apicurio.key.globalId", "apicurio.key.contentId", "apicurio.key.contentHash", "apicurio.key.artifactId":
		r.Key.apicurio = true
	case "apicurio.value.globalId", "apicurio.value.contentId", "apicurio.value.contentHash", "apicurio.value.artifactId":
		r.Value.apicurio = true
	}
}

// Clone returns a copy that shares no memory with the record.
func (d Data) Clone() Data {
	d.Bytes = bytes.Clone(d.Bytes)
	d.idHeader = bytes.Clone(d.idHeader)
	return d
}

// Size returns the bytes that Clone copies.
func (d Data) Size() int { return len(d.Bytes) + len(d.idHeader) }

// WithoutPayload returns a small copy that names the same schema, to wait for that schema without
// holding the record.
func (d Data) WithoutPayload() Data {
	d.Bytes = d.Bytes[:min(len(d.Bytes), guidHeaderBytes)]
	d.idHeader = d.idHeader[:min(len(d.idHeader), guidHeaderBytes)]
	return d.Clone()
}

// Framed reports whether d names a schema, or begins as if it did.
func (d Data) Framed() bool { return d.frame().evidence != unframed }

// LikelyFramed reports whether d is more likely to name a schema than to resemble data that does.
func (d Data) LikelyFramed() bool { return d.frame().evidence == likely }

// Schema returns the ID or else the GUID of the schema that d names, or neither.
func (d Data) Schema() (id int32, guid string) { return d.frame().key.names() }

// IsJSONObject reports whether the stored bytes are a JSON object, which needs no schema to be read.
func (d Data) IsJSONObject() bool {
	return len(d.Bytes) > 0 && d.Bytes[0] == '{' && json.Valid(d.Bytes)
}

// schemaKey identifies a schema. A GUID is unique in a registry. An ID is unique only in a context,
// which the registry finds by the subject of the topic's keys or values.
type schemaKey struct {
	topic  string
	id     int32
	isKey  bool
	byGUID bool
	guid   [16]byte
}

func (k schemaKey) subject() string {
	if k.isKey {
		return k.topic + "-key"
	}
	return k.topic + "-value"
}

func (k schemaKey) names() (id int32, guid string) {
	if k.byGUID {
		return 0, k.String()
	}
	return k.id, ""
}

func (k schemaKey) String() string {
	if k.byGUID {
		return formatUUID(k.guid[:])
	}
	return fmt.Sprint(k.id)
}

func formatUUID(b []byte) string {
	return fmt.Sprintf("%x-%x-%x-%x-%x", b[:4], b[4:6], b[6:8], b[8:10], b[10:])
}

// evidence says how sure it is that data names a schema. Nothing in a record tells a prefix from
// binary data that begins in the same way.
type evidence uint8

const (
	unframed evidence = iota
	// smallLong is a big-endian long below 2^24, unless schema 0 exists and fits.
	smallLong
	// guidPrefix is accepted by Confluent's deserializers, but their serializers do not write it,
	// and many other formats begin with the byte 1.
	guidPrefix
	// possible has the size of a long, or an ID as large as that of random bytes. Registries count
	// from 0, 1 or 100,001.
	possible
	likely
)

// frame is data split into the name of its schema and its payload.
type frame struct {
	evidence evidence
	key      schemaKey
	payload  []byte
	// inHeader means that a header names the schema. Protobuf's message indexes are then in
	// indexes, and otherwise they begin the payload.
	inHeader bool
	indexes  []byte
	err      error // why the schema cannot be looked up
}

// frame prefers a header to a prefix, as Confluent's deserializers do.
func (d Data) frame() frame {
	switch {
	case d.Bytes == nil:
		return frame{}
	case d.idHeader != nil:
		key, indexes, ok := d.cutSchemaKey(d.idHeader)
		f := frame{evidence: likely, key: key, payload: d.Bytes, inHeader: true, indexes: indexes}
		if !ok {
			f.err = errInvalidHeader
		}
		return f
	case d.apicurio && !d.IsJSONObject():
		return frame{evidence: likely, payload: d.Bytes, inHeader: true, err: errApicurio}
	}

	key, payload, ok := d.cutSchemaKey(d.Bytes)
	f := frame{evidence: likely, key: key, payload: payload}
	switch isLong := len(d.Bytes) == longBytes; {
	case !ok:
		return frame{}
	case key.byGUID:
		f.evidence = guidPrefix
	case isLong && key.id == 0:
		f.evidence = smallLong
	case isLong || key.id >= 1<<20:
		f.evidence = possible
	}
	return f
}

// cutSchemaKey parses the start of a header's value or of the data, which have the same format.
func (d Data) cutSchemaKey(b []byte) (key schemaKey, rest []byte, ok bool) {
	switch {
	case len(b) >= headerBytes && b[0] == 0 && b[1] < 0x80: // no ID is negative
		return schemaKey{topic: d.topic, isKey: d.isKey, id: int32(binary.BigEndian.Uint32(b[1:]))}, b[headerBytes:], true
	case len(b) >= guidHeaderBytes && b[0] == 1:
		return schemaKey{byGUID: true, guid: [16]byte(b[1:])}, b[guidHeaderBytes:], true
	}
	return schemaKey{}, nil, false
}

// explain returns the error for data that could not be decoded, or nil if the data is just a number.
func (f frame) explain(err error) error {
	switch {
	case f.evidence == smallLong:
		return nil
	case f.evidence == guidPrefix:
		return fmt.Errorf("%w: %v", ErrOtherFormat, err) //nolint:errorlint // no reader should wait for this schema
	case f.key.id == 0 && !f.inHeader && errors.Is(err, ErrUnknownSchema):
		return fmt.Errorf("%w; the data may have an Apicurio ID of 8 bytes, which Confluent's API cannot resolve", err)
	case f.evidence == possible && f.key.isKey:
		return fmt.Errorf("%w; %w", err, ErrMayBeRawKey)
	}
	return err
}
