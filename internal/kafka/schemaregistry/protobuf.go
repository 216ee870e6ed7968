package schemaregistry

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// wireField is one occurrence of a field in a message.
type wireField struct {
	number   protowire.Number
	wireType protowire.Type
	position int    // among the fields of the message
	data     []byte // without its tag and length
}

// wireFields are the fields of a message, ordered by number and then by position.
type wireFields []wireField

// of returns the occurrences of one field.
func (fields wireFields) of(number protowire.Number) wireFields {
	start, _ := slices.BinarySearchFunc(fields, number, func(f wireField, n protowire.Number) int { return cmp.Compare(f.number, n) })
	end := start
	for end < len(fields) && fields[end].number == number {
		end++
	}
	return fields[start:end]
}

// last returns the data that counts for a singular field, or nil.
func (fields wireFields) last() []byte {
	if len(fields) == 0 {
		return nil
	}
	return fields[len(fields)-1].data
}

// protobufReader converts one Protobuf payload to JSON.
//
// It does not use dynamicpb, which builds the whole message before its size can be checked: 1 MB of
// tiny messages takes over 100 MiB. Package protojson would also quote integers of 64 bits, drop
// unknown fields, and print Confluent's decimals in base64.
type protobufReader struct {
	writer
	schema                         *protobufSchema
	limits                         *limits
	fields, rereadBytes, unwrapped int // counted against their limits
}

// decode reads the message indexes and then the message.
func (s *protobufSchema) decode(payload []byte, l *limits) ([]byte, error) {
	message, data, err := s.cutIndexes(payload)
	if err != nil {
		return nil, err
	}
	return s.decodeMessage(message, data, l)
}

func (s *protobufSchema) decodeMessage(message *protoType, data []byte, l *limits) ([]byte, error) {
	r := protobufReader{writer: newWriter(data, l), schema: s, limits: l}
	r.message(message, data)
	return r.result()
}

var errInvalidIndexes = errors.New("invalid message indexes")

// cutIndexes reads the message indexes, which are the path to the payload's type in the file. An
// empty path stands for the first message.
func (s *protobufSchema) cutIndexes(data []byte) (message *protoType, rest []byte, _ error) {
	count, size := binary.Varint(data)
	if size <= 0 || count < 0 {
		return nil, nil, errInvalidIndexes
	}
	data, candidates := data[size:], s.messages
	for range max(count, 1) {
		var index int64
		if count > 0 {
			if index, size = binary.Varint(data); size <= 0 {
				return nil, nil, errInvalidIndexes
			}
			data = data[size:]
		}
		if message = messageAt(candidates, index); message == nil {
			return nil, nil, fmt.Errorf("message index %d is not in the schema", index)
		}
		candidates = message.messages
	}
	return message, data, nil
}

// messageAt returns a message by its index, or nil. Confluent's Java serializer counts the messages
// in the schema's text. Others also count the implicit entry types of maps, which is assumed if the
// index has no other meaning.
func messageAt(messages []*protoType, index int64) *protoType {
	if index < 0 || index >= int64(len(messages)) {
		return nil
	}
	left := index
	for _, m := range messages {
		if !m.mapEntry {
			if left == 0 {
				return m
			}
			left--
		}
	}
	return messages[index]
}

// split returns the fields of a message, or nil after an error.
func (r *protobufReader) split(data []byte) wireFields {
	fields := make(wireFields, 0, min(len(data)/2, 8))
	for len(data) > 0 {
		r.fields++
		if r.fields > r.limits.protobufFields {
			r.fail(fmt.Errorf("more than %d fields", r.limits.protobufFields))
			return nil
		}
		number, wireType, tagSize := protowire.ConsumeTag(data)
		f, size := wireField{number: number, wireType: wireType, position: len(fields)}, tagSize
		if tagSize >= 0 {
			data = data[tagSize:]
			f.data, size = consumeValue(number, wireType, data)
		}
		if size < 0 {
			r.fail(errors.New("a field is malformed or cut short"))
			return nil
		}
		if wireType == protowire.StartGroupType && !r.reread(f.data) {
			return nil
		}
		fields, data = append(fields, f), data[size:]
	}
	slices.SortFunc(fields, func(a, b wireField) int { return cmp.Or(cmp.Compare(a.number, b.number), a.position-b.position) })
	return fields
}

// reread limits the data that is read once more at each level of nesting: groups, which have no
// length, and messages that come in parts. It reports whether there is no error.
func (r *protobufReader) reread(data []byte) bool {
	r.rereadBytes += len(data)
	if r.rereadBytes > r.limits.jsonBytes {
		r.fail(fmt.Errorf("groups and split messages are above the limit of %d bytes", r.limits.jsonBytes))
	}
	return r.err == nil
}

// consumeValue returns the content of the value that begins data, and the value's size, which is
// negative if it is malformed.
func consumeValue(number protowire.Number, wireType protowire.Type, data []byte) ([]byte, int) {
	switch wireType {
	case protowire.BytesType:
		return protowire.ConsumeBytes(data)
	case protowire.StartGroupType:
		return protowire.ConsumeGroup(number, data)
	}
	size := protowire.ConsumeFieldValue(number, wireType, data)
	return data[:max(size, 0)], size
}

func (r *protobufReader) message(m *protoType, data []byte) {
	fields := r.split(data)
	if r.wellKnown(m, fields) {
		return
	}
	r.open('{')
	chosen := choose(m, fields)
	for i := 0; i < len(m.fields) && r.ok(); i++ {
		f := m.fields[i]
		if f.oneof != 0 && chosen[f.oneof].number != f.number {
			r.limit-- // writes nothing, but is work
			continue
		}
		r.key(f.name)
		r.field(f, fields.of(f.number))
	}
	for len(fields) > 0 && r.ok() {
		same := fields.of(fields[0].number)
		fields = fields[len(same):]
		if m.byNumber[same[0].number] == nil {
			r.unknown(same)
		}
	}
	r.close('}')
}

// choose returns the member of each oneof that is set, which is the last one on the wire.
func choose(m *protoType, fields wireFields) map[int32]wireField {
	chosen := make(map[int32]wireField)
	for _, w := range fields {
		if f := m.byNumber[w.number]; f != nil && f.oneof != 0 && w.position >= chosen[f.oneof].position {
			chosen[f.oneof] = w
		}
	}
	return chosen
}

// unknown writes an extension or a field that the schema lacks, as "#7": [its raw values].
func (r *protobufReader) unknown(values wireFields) {
	r.key(fmt.Sprint("#", values[0].number))
	r.open('[')
	for i := 0; i < len(values) && r.ok(); i++ {
		r.next()
		if v := values[i]; v.wireType == protowire.BytesType || v.wireType == protowire.StartGroupType {
			r.bytes(v.data)
		} else {
			r.uint(bitsOf(v.wireType, v.data))
		}
	}
	r.close(']')
}

// field writes the value of a field from all its occurrences.
func (r *protobufReader) field(f *protoField, values wireFields) {
	switch absent := len(values) == 0 && !f.list; {
	case absent && f.defaultData != nil:
		r.scalar(f, f.defaultData)
	case absent && (f.presence || f.kind == 0):
		r.raw("null")
	default:
		r.value(f, values)
	}
}

// value is like field, but writes the type's default if the field is absent.
func (r *protobufReader) value(f *protoField, values wireFields) {
	switch {
	case !r.check(f, values):
	case f.isMap:
		r.entries(f.message.fields, values)
	case f.list:
		r.list(f, values)
	case f.message != nil:
		r.message(f.message, r.merge(values))
	default:
		r.scalar(f, values.last())
	}
}

// check reports whether the values have the wire type of the field, and there is no earlier error.
func (r *protobufReader) check(f *protoField, values wireFields) bool {
	for _, v := range values {
		switch {
		case f.kind == 0:
			r.fail(fmt.Errorf("type %.100q is not defined; the schema lacks a reference", f.typeName))
		case v.wireType == wireTypeOf(f.kind):
		case v.wireType == protowire.BytesType && f.list: // packed
		case v.wireType == protowire.StartGroupType && f.message != nil:
		default:
			r.fail(fmt.Errorf("field %.100q has the wrong wire type", f.name))
		}
		if r.err != nil {
			break
		}
	}
	return r.ok()
}

// merge joins the occurrences of a singular message, which is how Protobuf defines their merging.
func (r *protobufReader) merge(values wireFields) (data []byte) {
	if len(values) <= 1 {
		return values.last()
	}
	for _, v := range values {
		if !r.reread(v.data) {
			return nil
		}
		data = append(data, v.data...)
	}
	return data
}

func (r *protobufReader) list(f *protoField, values wireFields) {
	r.open('[')
	wireType := wireTypeOf(f.kind)
	for i := 0; i < len(values) && r.ok(); i++ {
		switch data := values[i].data; {
		case f.message != nil:
			r.next()
			r.message(f.message, data)
		case wireType == protowire.BytesType:
			r.next()
			r.scalar(f, data)
		default: // one number, or many if they are packed
			for len(data) > 0 && r.ok() {
				element, size := consumeValue(f.number, wireType, data)
				if size < 0 {
					r.fail(errTruncated)
					return
				}
				r.next()
				r.scalar(f, element)
				data = data[size:]
			}
		}
	}
	r.close(']')
}

// entries writes a map in the order of the wire. It keeps a repeated key, since the last one counts
// in JSON as in Protobuf.
func (r *protobufReader) entries(declared []*protoField, values wireFields) {
	r.open('{')
	for i := 0; i < len(values) && r.ok(); i++ {
		entry := r.split(values[i].data)
		r.next()
		start := len(r.out)
		r.value(declared[0], entry.of(1))
		if r.ok() && r.out[start] != '"' {
			r.out = append(slices.Insert(r.out, start, '"'), '"')
		}
		r.raw(":")
		r.value(declared[1], entry.of(2))
	}
	r.close('}')
}

// scalar writes a value that is not a message. Nil data stands for the type's default.
func (r *protobufReader) scalar(f *protoField, data []byte) {
	switch n := bitsOf(wireTypeOf(f.kind), data); f.kind {
	case protoreflect.StringKind:
		r.string(data)
	case protoreflect.BytesKind:
		r.bytes(data)
	case protoreflect.BoolKind:
		r.bool(n != 0)
	case protoreflect.Int32Kind, protoreflect.Sfixed32Kind:
		r.int(int64(int32(n)))
	case protoreflect.Int64Kind, protoreflect.Sfixed64Kind:
		r.int(int64(n))
	case protoreflect.Uint32Kind, protoreflect.Fixed32Kind:
		r.uint(uint64(uint32(n)))
	case protoreflect.Uint64Kind, protoreflect.Fixed64Kind:
		r.uint(n)
	case protoreflect.Sint32Kind:
		r.int(protowire.DecodeZigZag(uint64(uint32(n))))
	case protoreflect.Sint64Kind:
		r.int(protowire.DecodeZigZag(n))
	case protoreflect.FloatKind:
		r.float(float64(math.Float32frombits(uint32(n))), 32)
	case protoreflect.DoubleKind:
		r.float(math.Float64frombits(n), 64)
	case protoreflect.EnumKind:
		if f.enum.name == "NullValue" && f.enum.in("google", "protobuf") {
			r.raw("null")
		} else if name, ok := f.enum.values[int32(n)]; ok {
			r.string([]byte(name))
		} else {
			r.int(int64(int32(n)))
		}
	default: // the absent value of a map entry, whose type is not defined
		r.raw("null")
	}
}

func wireTypeOf(kind protoreflect.Kind) protowire.Type {
	switch kind {
	case protoreflect.StringKind, protoreflect.BytesKind, protoreflect.MessageKind:
		return protowire.BytesType
	case protoreflect.Fixed32Kind, protoreflect.Sfixed32Kind, protoreflect.FloatKind:
		return protowire.Fixed32Type
	case protoreflect.Fixed64Kind, protoreflect.Sfixed64Kind, protoreflect.DoubleKind:
		return protowire.Fixed64Type
	}
	return protowire.VarintType
}

// bitsOf returns the number in data, or 0 if there is none.
func bitsOf(wireType protowire.Type, data []byte) (n uint64) {
	switch wireType {
	case protowire.VarintType:
		n, _ = protowire.ConsumeVarint(data)
	case protowire.Fixed32Type:
		n32, _ := protowire.ConsumeFixed32(data)
		n = uint64(n32)
	case protowire.Fixed64Type:
		n, _ = protowire.ConsumeFixed64(data)
	}
	return n
}
