package schemaregistry

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// protobufWriter converts one JSON value to Protobuf. Like the generated code, it writes fields by
// ascending number and omits implicit defaults, so that a key goes to the same partition.
//
// The libraries cannot do this. Package protojson rounds floats without an error, and proto.Marshal
// moves the members of oneofs to the end and reorders maps. With other bytes for the same JSON, a
// resent record would be a conflict, or a duplicate in another partition.
type protobufWriter struct {
	walk
	schema *protobufSchema
}

// setField is a field that the JSON gives a value.
type setField struct {
	protoreflect.FieldDescriptor
	value value
}

// message appends the fields of a message.
func (w *protobufWriter) message(out []byte, m protoreflect.MessageDescriptor, v value) ([]byte, error) {
	if result, handled, err := w.wellKnown(out, m, v); handled {
		return result, err
	}
	return w.fields(out, m, v)
}

// fields is message for the general form, which is an object.
func (w *protobufWriter) fields(out []byte, m protoreflect.MessageDescriptor, v value) ([]byte, error) {
	if v.kind != jsonObject {
		return nil, w.mismatch(v, fmt.Sprintf("a message %.200s", m.FullName()))
	}

	set, err := w.match(m, v)
	for i := 0; i < len(set) && err == nil; i++ {
		w.enter(string(set[i].Name()))
		out, err = w.field(out, set[i].FieldDescriptor, set[i].value)
		w.leave()
	}
	return out, err
}

// match pairs an object's members with the fields that have their name or their JSON name, in the
// order of their numbers. It leaves out nulls, which stand for absent fields.
func (w *protobufWriter) match(m protoreflect.MessageDescriptor, v value) (set []setField, _ error) {
	isSet := make(map[protowire.Number]bool) // false for a null
	chosen := make(map[protoreflect.OneofDescriptor]protoreflect.Name)
	for _, item := range v.items {
		f := cmp.Or(m.Fields().ByName(protoreflect.Name(item.name)), m.Fields().ByJSONName(item.name))
		if f == nil {
			return nil, w.errorf("message %.200s has no field %.100q", m.FullName(), item.name)
		}
		if _, given := isSet[f.Number()]; given {
			return nil, w.errorf("field %.100q is given twice, also under its own name", f.JSONName())
		}

		isSet[f.Number()] = item.kind != jsonNull || holdsNull(f)
		switch oneof := f.ContainingOneof(); {
		case !isSet[f.Number()]:
		case oneof != nil && chosen[oneof] != "":
			return nil, w.errorf("only one of the fields %.100q and %.100q can be set", chosen[oneof], f.Name())
		default:
			chosen[oneof] = f.Name()
			set = append(set, setField{f, item})
		}
	}

	for i := range m.RequiredNumbers().Len() {
		if number := m.RequiredNumbers().Get(i); !isSet[number] {
			return nil, w.errorf("the required field %.100q is missing", m.Fields().ByNumber(number).Name())
		}
	}
	slices.SortFunc(set, func(a, b setField) int { return cmp.Compare(a.Number(), b.Number()) })
	return set, nil
}

// holdsNull reports whether null is a value of a field, and does not just leave it out.
func holdsNull(f protoreflect.FieldDescriptor) bool {
	t := cmp.Or[protoreflect.Descriptor](f.Message(), f.Enum())
	return t != nil && !f.IsList() && (t.FullName() == wellKnownPrefix+"Value" || t.FullName() == nullValueName)
}

// field appends all occurrences of a field.
func (w *protobufWriter) field(out []byte, f protoreflect.FieldDescriptor, v value) (_ []byte, err error) {
	switch {
	case isMap(f):
		return w.entries(out, f, v)
	case !f.IsList():
		return w.single(out, f, v, f.HasPresence())
	case v.kind != jsonArray:
		return nil, w.mismatch(v, "an array")
	}

	var packed []byte
	for i := 0; i < len(v.items) && err == nil; i++ {
		w.enter(strconv.Itoa(i))
		if f.IsPacked() {
			packed, err = w.content(packed, f, v.items[i])
		} else {
			out, err = w.single(out, f, v.items[i], true)
		}
		w.leave()
	}
	if len(packed) > 0 {
		out = protowire.AppendBytes(protowire.AppendTag(out, f.Number(), protowire.BytesType), packed)
	}
	return out, err
}

func (w *protobufWriter) entries(out []byte, f protoreflect.FieldDescriptor, v value) ([]byte, error) {
	if v.kind != jsonObject {
		return nil, w.mismatch(v, "an object")
	}

	keyField, valueField := f.Message().Fields().Get(0), f.Message().Fields().Get(1)
	seen := make(map[string]bool, len(v.items))
	for _, item := range v.items {
		key := value{kind: jsonString, text: item.name}
		if keyField.Kind() == protoreflect.BoolKind && (key.text == "true" || key.text == "false") {
			key.kind = jsonBool
		}

		w.enter(item.name)
		entry, err := w.single(nil, keyField, key, true)
		if err == nil && seen[string(entry)] { // such as "1" and "01", of which readers would keep one
			err = w.errorf("the map has this key twice")
		}
		seen[string(entry)] = true
		if err == nil {
			entry, err = w.single(entry, valueField, item, true)
		}
		w.leave()
		if err := cmp.Or(err, w.step(out)); err != nil {
			return nil, err
		}
		out = protowire.AppendBytes(protowire.AppendTag(out, f.Number(), protowire.BytesType), entry)
	}
	return out, nil
}

// single appends one value with its tag. It omits the type's default unless keepDefault is set.
func (w *protobufWriter) single(out []byte, f protoreflect.FieldDescriptor, v value, keepDefault bool) ([]byte, error) {
	content, err := w.content(nil, f, v)
	if err := cmp.Or(err, w.step(out)); err != nil {
		return nil, err
	}

	wireType := wireTypeOf(f.Kind())
	isDefault := len(content) == 0 || wireType != protowire.BytesType && bitsOf(wireType, content) == 0
	switch {
	case isDefault && !keepDefault:
		return out, nil
	case f.Kind() == protoreflect.GroupKind:
		out = append(protowire.AppendTag(out, f.Number(), protowire.StartGroupType), content...)
		return protowire.AppendTag(out, f.Number(), protowire.EndGroupType), nil
	case wireType == protowire.BytesType:
		return protowire.AppendBytes(protowire.AppendTag(out, f.Number(), wireType), content), nil
	}
	return append(protowire.AppendTag(out, f.Number(), wireType), content...), nil
}

// content appends one value without its tag and length.
func (w *protobufWriter) content(out []byte, f protoreflect.FieldDescriptor, v value) ([]byte, error) {
	if err := w.step(out); err != nil {
		return nil, err
	}

	switch f.Kind() {
	case protoreflect.MessageKind, protoreflect.GroupKind:
		return w.message(out, f.Message(), v)
	case protoreflect.StringKind:
		if v.kind == jsonString {
			return append(out, v.text...), nil
		}
		return nil, w.mismatch(v, "a string")
	case protoreflect.BytesKind:
		if b, ok := v.bytes(); ok {
			return append(out, b...), nil
		}
		return nil, w.mismatch(v, "bytes in base64")
	case protoreflect.FloatKind, protoreflect.DoubleKind:
		return w.float(out, f.Kind().String(), v, false)
	}

	bits, ok := numberBits(f, v)
	switch wireType := wireTypeOf(f.Kind()); {
	case !ok && f.Enum() != nil:
		return nil, w.mismatch(v, fmt.Sprintf("a value of the enum %.200s", f.Enum().FullName()))
	case !ok:
		return nil, w.mismatch(v, fmt.Sprint("the type ", f.Kind()))
	case wireType == protowire.Fixed32Type:
		return protowire.AppendFixed32(out, uint32(bits)), nil
	case wireType == protowire.Fixed64Type:
		return protowire.AppendFixed64(out, bits), nil
	}
	return protowire.AppendVarint(out, bits), nil
}

// numberBits returns an integer, a boolean or an enum as it is on the wire. An integer may be a
// string, which is how Protobuf's own JSON writes 64 bits.
func numberBits(f protoreflect.FieldDescriptor, v value) (uint64, bool) {
	size := 64
	if strings.HasSuffix(f.Kind().String(), "32") {
		size = 32
	}

	switch f.Kind() {
	case protoreflect.BoolKind:
		return protowire.EncodeBool(v.text == "true"), v.kind == jsonBool
	case protoreflect.Uint32Kind, protoreflect.Fixed32Kind, protoreflect.Uint64Kind, protoreflect.Fixed64Kind:
		return v.uint(size)
	case protoreflect.Sint32Kind, protoreflect.Sint64Kind:
		n, ok := v.int(size)
		return protowire.EncodeZigZag(n), ok
	case protoreflect.EnumKind:
		return enumBits(f.Enum(), v)
	}
	n, ok := v.int(size)
	return uint64(n), ok
}

// enumBits accepts a value's name or number. Readers of a closed enum would drop an undeclared one.
func enumBits(enum protoreflect.EnumDescriptor, v value) (uint64, bool) {
	switch v.kind {
	case jsonNull:
		return 0, enum.FullName() == nullValueName
	case jsonString:
		if named := enum.Values().ByName(protoreflect.Name(v.text)); named != nil {
			return uint64(named.Number()), true
		}
		return 0, false
	}
	n, ok := v.int(32)
	return uint64(n), ok && (!enum.IsClosed() || enum.Values().ByNumber(protoreflect.EnumNumber(n)) != nil)
}
