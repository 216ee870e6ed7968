package schemaregistry

import (
	"encoding/base64"
	"math/big"
	"strconv"
	"strings"
	"time"
)

// wellKnown appends a message that has a JSON form of its own, and reports whether it did. It
// rewrites that form as the message's fields, so nothing here relies on what the schema declares.
func (w *protobufWriter) wellKnown(out []byte, m *protoType, v value) (_ []byte, handled bool, err error) {
	name := m.name
	if name == "Decimal" && m.in("confluent", "type") {
		name = "confluent.type.Decimal"
	} else if !m.in("google", "protobuf") {
		return nil, false, nil
	}

	var fields []value
	switch name {
	case "Timestamp":
		fields, err = w.timestamp(v)
	case "Duration":
		fields, err = w.duration(v)
	case "confluent.type.Decimal":
		fields, err = w.decimal(v)
	case "Any":
		fields, err = w.any(v)
	case "Value":
		fields = []value{named(valueFields[v.kind], v)}
	case "Struct", "ListValue", "FieldMask", "BoolValue", "BytesValue", "DoubleValue", "FloatValue",
		"Int32Value", "Int64Value", "StringValue", "UInt32Value", "UInt64Value":
		if len(m.fields) != 1 {
			return nil, false, nil
		}
		fields = []value{named(m.fields[0].name, v)}
	default:
		return nil, false, nil
	}

	if err == nil {
		out, err = w.fields(out, m, value{kind: jsonObject, items: fields})
	}
	return out, true, err
}

// valueFields has the field of a google.protobuf.Value for each kind of JSON.
var valueFields = [...]string{
	jsonNull: "null_value", jsonBool: "bool_value", jsonNumber: "number_value",
	jsonString: "string_value", jsonArray: "list_value", jsonObject: "struct_value",
}

func named(name string, v value) value {
	v.name = name
	return v
}

func namedInt(name string, n int64) value {
	return value{kind: jsonNumber, name: name, text: strconv.FormatInt(n, 10)}
}

func namedBytes(name string, b []byte) value {
	return value{kind: jsonString, name: name, text: base64.StdEncoding.EncodeToString(b)}
}

// timestamp, duration, decimal and any return the fields of their message. Each also accepts the
// object that the decoder writes for a value without a readable form.
func (w *protobufWriter) timestamp(v value) ([]value, error) {
	if v.kind == jsonObject {
		return v.items, nil
	}

	at, ok := v.time(time.RFC3339)
	if !ok {
		return nil, w.mismatch(v, `a time such as "2026-01-31T09:30:00Z"`)
	}
	return []value{namedInt("seconds", at.Unix()), namedInt("nanos", int64(at.Nanosecond()))}, nil
}

func (w *protobufWriter) duration(v value) ([]value, error) {
	if v.kind == jsonObject {
		return v.items, nil
	}

	text, hasUnit := strings.CutSuffix(v.text, "s")
	if n, ok := (value{kind: jsonString, text: text}).scaled(9); ok && hasUnit {
		if seconds, nanos := n.QuoRem(n, big.NewInt(1e9), new(big.Int)); seconds.IsInt64() {
			return []value{namedInt("seconds", seconds.Int64()), namedInt("nanos", nanos.Int64())}, nil
		}
	}
	return nil, w.mismatch(v, `a duration such as "1.5s"`)
}

func (w *protobufWriter) decimal(v value) ([]value, error) {
	if v.kind == jsonObject {
		return v.items, nil
	}

	n, scale, ok := v.decimal()
	if !ok {
		return nil, w.mismatch(v, "a decimal")
	}
	return []value{namedBytes("value", twosComplement(n, 0)), namedInt("precision", int64(digits(n))), namedInt("scale", int64(scale))}, nil
}

// any encodes the value if the schema has its type. Otherwise the value must be in base64.
func (w *protobufWriter) any(v value) ([]value, error) {
	members := v.members()
	url, content := members["type_url"], members["value"]
	if len(v.items) != 2 || url.kind != jsonString || content.name == "" {
		return nil, w.mismatch(v, `{"type_url": "...", "value": ...}`)
	}

	m := w.schema.types.find(url.text[strings.LastIndexByte(url.text, '/')+1:])
	if m == nil || m.byNumber == nil {
		return v.items, nil
	}

	w.enter("value")
	defer w.leave()
	encoded, err := w.message(nil, m, content)
	return []value{url, namedBytes("value", encoded)}, err
}
