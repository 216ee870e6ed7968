package schemaregistry

import (
	"bytes"
	"fmt"
	"strings"
	"time"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// wellKnown writes a message that has a readable form of its own, and reports whether it did. A
// schema may declare anything under these names, so nothing here relies on the declaration.
func (r *protobufReader) wellKnown(m *protoType, fields wireFields) bool {
	name := m.name
	if name == "Decimal" && m.in("confluent", "type") {
		name = "confluent.type.Decimal"
	} else if !m.in("google", "protobuf") {
		return false
	}
	for _, w := range fields {
		if f := m.byNumber[w.number]; f == nil || w.wireType != wireTypeOf(f.kind) {
			return false // the general form shows the unknown field or the error
		}
	}
	varint := func(number protowire.Number) int64 {
		return int64(bitsOf(protowire.VarintType, fields.of(number).last()))
	}
	switch name {
	case "Timestamp":
		return r.time(varint(1), varint(2), time.RFC3339Nano)
	case "Duration":
		return r.duration(varint(1), varint(2))
	case "confluent.type.Decimal":
		r.decimal(fields.of(1).last(), int64(int32(varint(3))))
		return true
	case "Any":
		return r.any(fields.of(1).last(), fields.of(2).last())
	case "Value":
		if len(fields) == 0 {
			r.raw("null")
			return true
		}
		return fields[0].number == fields[len(fields)-1].number && r.unwrap(m, fields[0].number, fields)
	case "Struct", "ListValue", "FieldMask", "BoolValue", "BytesValue", "DoubleValue", "FloatValue",
		"Int32Value", "Int64Value", "StringValue", "UInt32Value", "UInt64Value":
		return len(m.fields) == 1 && r.unwrap(m, 1, fields)
	}
	return false
}

// unwrap writes one field in place of its message.
func (r *protobufReader) unwrap(m *protoType, number protowire.Number, fields wireFields) bool {
	f := m.byNumber[number]
	if f == nil {
		return false
	}
	// No bracket counts this level. A level of a Struct takes two: the Value and the Struct.
	r.unwrapped++
	if r.unwrapped > 2*depthMax+1 {
		r.fail(errTooDeep)
	}
	r.field(f, fields.of(number))
	r.unwrapped--
	return true
}

// duration writes seconds as in "-1.5s", unless the two parts are inconsistent.
func (r *protobufReader) duration(seconds, nanos int64) bool {
	sign := ""
	if seconds < 0 || nanos < 0 {
		sign, seconds, nanos = "-", -seconds, -nanos
	}
	if seconds < 0 || nanos < 0 || nanos >= 1e9 {
		return false
	}
	r.out = fmt.Appendf(r.out, `"%s%d%ss"`, sign, seconds, strings.TrimRight(fmt.Sprintf(".%09d", nanos), ".0"))
	return true
}

// any writes an Any with its value decoded, if the schema has the type. The URL is only a name.
func (r *protobufReader) any(url, value []byte) bool {
	name := url[bytes.LastIndexByte(url, '/')+1:]
	if len(name) > nameBytesMax {
		return false
	}
	m := r.schema.types.find(string(name))
	if m == nil || m.kind != protoreflect.MessageKind {
		return false
	}
	r.open('{')
	r.key("type_url")
	r.string(url)
	r.key("value")
	if r.ok() {
		r.message(m, value)
	}
	r.close('}')
	return true
}
