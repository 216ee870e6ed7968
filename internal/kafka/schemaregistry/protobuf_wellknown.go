package schemaregistry

import (
	"bytes"
	"fmt"
	"strings"
	"time"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"
)

const (
	// wellKnownPrefix begins the full names of Protobuf's well-known types.
	wellKnownPrefix = "google.protobuf."
	nullValueName   = wellKnownPrefix + "NullValue"
	decimalName     = "confluent.type.Decimal"
)

// wellKnownName returns the name of a well-known type without its package, or decimalName. For any
// other message, ok is false.
func wellKnownName(m protoreflect.MessageDescriptor) (name string, ok bool) {
	name, ok = strings.CutPrefix(string(m.FullName()), wellKnownPrefix)
	return name, ok || name == decimalName
}

// wellKnown writes a message that has a readable form of its own, and reports whether it did. A
// schema may declare anything under these names, so nothing here relies on the declaration.
func (r *protobufReader) wellKnown(m protoreflect.MessageDescriptor, fields wireFields) bool {
	name, ok := wellKnownName(m)
	if !ok {
		return false
	}
	for _, w := range fields {
		if f := m.Fields().ByNumber(w.number); f == nil || w.wireType != wireTypeOf(f.Kind()) {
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
	case decimalName:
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
		return m.Fields().Len() == 1 && r.unwrap(m, 1, fields)
	}
	return false
}

// unwrap writes one field in place of its message.
func (r *protobufReader) unwrap(m protoreflect.MessageDescriptor, number protowire.Number, fields wireFields) bool {
	f := m.Fields().ByNumber(number)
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
	m := r.schema.find(string(url[bytes.LastIndexByte(url, '/')+1:]))
	if m == nil {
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
