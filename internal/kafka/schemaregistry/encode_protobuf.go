package schemaregistry

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// appendIndexes finds a message of the schema's own file by its name, or the first for an empty
// name. It appends the indexes that cutIndexes reads.
func (s *protobufSchema) appendIndexes(dst []byte, name string) (*protoType, []byte, error) {
	all := listMessages(s.messages, nil)
	if len(all) == 0 {
		return nil, nil, errors.New("the schema has no message")
	}

	found := all[:1]
	if name != "" {
		found = slices.DeleteFunc(all, func(m indexedMessage) bool { return !strings.HasSuffix("."+m.fullName(), "."+name) })
	}
	if i := slices.IndexFunc(found, func(m indexedMessage) bool { return m.fullName() == name }); i >= 0 {
		found = found[i : i+1]
	}
	switch {
	case len(found) == 0:
		return nil, nil, fmt.Errorf("the schema has no message %.200q", name)
	case len(found) > 1:
		return nil, nil, fmt.Errorf("several messages have the name %.200q: give a full name, such as %s", name, found[0].fullName())
	}

	path := found[0].path
	if len(path) == 1 && path[0] == 0 {
		path = nil
	}
	dst = binary.AppendVarint(dst, int64(len(path)))
	for _, index := range path {
		dst = binary.AppendVarint(dst, index)
	}
	return found[0].protoType, dst, nil
}

// indexedMessage is a message with its index at each level of the file.
type indexedMessage struct {
	*protoType
	path []int64
}

// listMessages returns the messages that a file declares, each before those within it.
func listMessages(messages []*protoType, parent []int64) (all []indexedMessage) {
	index := int64(0)
	for _, m := range messages {
		if m.mapEntry {
			continue
		}
		path := append(slices.Clip(parent), index)
		all = append(append(all, indexedMessage{m, path}), listMessages(m.messages, path)...)
		index++
	}
	return all
}

func (t *protoType) fullName() string {
	if t.depth <= 1 {
		return t.name
	}
	return t.parent.fullName() + "." + t.name
}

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
	*protoField
	value value
}

// message appends the fields of a message.
func (w *protobufWriter) message(out []byte, m *protoType, v value) ([]byte, error) {
	if result, handled, err := w.wellKnown(out, m, v); handled {
		return result, err
	}
	return w.fields(out, m, v)
}

// fields is message for the general form, which is an object.
func (w *protobufWriter) fields(out []byte, m *protoType, v value) ([]byte, error) {
	if v.kind != jsonObject {
		return nil, w.mismatch(v, fmt.Sprintf("a message %.200s", m.fullName()))
	}
	set, err := w.match(m, v)
	if err != nil {
		return nil, err
	}

	slices.SortFunc(set, func(a, b setField) int { return cmp.Compare(a.number, b.number) })
	for i := 0; i < len(set) && err == nil; i++ {
		w.enter(set[i].name)
		out, err = w.field(out, set[i].protoField, set[i].value)
		w.leave()
	}
	return out, err
}

// match pairs an object's members with the fields that have their name or their JSON name. It leaves
// out nulls, which stand for absent fields.
func (w *protobufWriter) match(m *protoType, v value) (set []setField, _ error) {
	w.stepsLeft -= len(m.fields) / 4
	members := v.members()
	chosen := make(map[int32]string)
	for _, f := range m.fields {
		member, ok := members[f.name]
		if !ok {
			member, ok = members[f.jsonName]
		}
		if ok {
			delete(members, member.name)
		}

		switch absent := !ok || member.kind == jsonNull && !holdsNull(f); {
		case absent && f.required:
			return nil, w.errorf("the required field %.100q is missing", f.name)
		case absent:
			continue
		case f.oneof != 0 && chosen[f.oneof] != "":
			return nil, w.errorf("only one of the fields %.100q and %.100q can be set", chosen[f.oneof], f.name)
		}
		chosen[f.oneof] = f.name
		set = append(set, setField{f, member})
	}

	for _, item := range v.items {
		switch _, unused := members[item.name]; {
		case !unused:
		case slices.ContainsFunc(m.fields, func(f *protoField) bool { return f.jsonName == item.name }):
			return nil, w.errorf("field %.100q is given twice, also under its own name", item.name)
		default:
			return nil, w.errorf("message %.200s has no field %.100q", m.fullName(), item.name)
		}
	}
	return set, nil
}

// holdsNull reports whether null is a value of a field, and does not just leave it out.
func holdsNull(f *protoField) bool {
	t := cmp.Or(f.message, f.enum)
	return t != nil && !f.list && t.in("google", "protobuf") && (t.name == "Value" || t.name == "NullValue")
}

// field appends all occurrences of a field.
func (w *protobufWriter) field(out []byte, f *protoField, v value) (_ []byte, err error) {
	switch {
	case f.isMap:
		return w.entries(out, f, v)
	case !f.list:
		return w.single(out, f, v, f.presence)
	case v.kind != jsonArray:
		return nil, w.mismatch(v, "an array")
	}

	pack := f.packed && wireTypeOf(f.kind) != protowire.BytesType
	var packed []byte
	for i := 0; i < len(v.items) && err == nil; i++ {
		w.enter(strconv.Itoa(i))
		if pack {
			packed, err = w.content(packed, f, v.items[i])
		} else {
			out, err = w.single(out, f, v.items[i], true)
		}
		w.leave()
	}
	if len(packed) > 0 {
		out = protowire.AppendBytes(protowire.AppendTag(out, f.number, protowire.BytesType), packed)
	}
	return out, err
}

func (w *protobufWriter) entries(out []byte, f *protoField, v value) ([]byte, error) {
	if v.kind != jsonObject {
		return nil, w.mismatch(v, "an object")
	}

	keyField, valueField := f.message.fields[0], *f.message.fields[1]
	valueField.group = false // whatever the file's features say
	seen := make(map[string]bool, len(v.items))
	for _, item := range v.items {
		key := value{kind: jsonString, text: item.name}
		if keyField.kind == protoreflect.BoolKind && (key.text == "true" || key.text == "false") {
			key.kind = jsonBool
		}

		w.enter(item.name)
		entry, err := w.single(nil, keyField, key, true)
		if err == nil && seen[string(entry)] { // such as "1" and "01", of which readers would keep one
			err = w.errorf("the map has this key twice")
		}
		seen[string(entry)] = true
		if err == nil {
			entry, err = w.single(entry, &valueField, item, true)
		}
		w.leave()
		if err := cmp.Or(err, w.step(out)); err != nil {
			return nil, err
		}
		out = protowire.AppendBytes(protowire.AppendTag(out, f.number, protowire.BytesType), entry)
	}
	return out, nil
}

// single appends one value with its tag. It omits the type's default unless keepDefault is set.
func (w *protobufWriter) single(out []byte, f *protoField, v value, keepDefault bool) ([]byte, error) {
	content, err := w.content(nil, f, v)
	if err := cmp.Or(err, w.step(out)); err != nil {
		return nil, err
	}

	wireType := wireTypeOf(f.kind)
	isDefault := len(content) == 0 || wireType != protowire.BytesType && bitsOf(wireType, content) == 0
	switch {
	case isDefault && !keepDefault:
		return out, nil
	case f.group && f.message != nil:
		out = append(protowire.AppendTag(out, f.number, protowire.StartGroupType), content...)
		return protowire.AppendTag(out, f.number, protowire.EndGroupType), nil
	case wireType == protowire.BytesType:
		return protowire.AppendBytes(protowire.AppendTag(out, f.number, wireType), content), nil
	}
	return append(protowire.AppendTag(out, f.number, wireType), content...), nil
}

// content appends one value without its tag and length.
func (w *protobufWriter) content(out []byte, f *protoField, v value) ([]byte, error) {
	if err := w.step(out); err != nil {
		return nil, err
	}

	switch f.kind {
	case 0:
		return nil, w.errorf("type %.100q is not defined; the schema lacks a reference", f.typeName)
	case protoreflect.MessageKind:
		return w.message(out, f.message, v)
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
		return w.float(out, f.kind.String(), v, false)
	}

	bits, ok := numberBits(f, v)
	switch wireType := wireTypeOf(f.kind); {
	case !ok && f.enum != nil:
		return nil, w.mismatch(v, fmt.Sprintf("a value of the enum %.200s", f.enum.fullName()))
	case !ok:
		return nil, w.mismatch(v, fmt.Sprint("the type ", f.kind))
	case wireType == protowire.Fixed32Type:
		return protowire.AppendFixed32(out, uint32(bits)), nil
	case wireType == protowire.Fixed64Type:
		return protowire.AppendFixed64(out, bits), nil
	}
	return protowire.AppendVarint(out, bits), nil
}

// numberBits returns an integer, a boolean or an enum as it is on the wire. An integer may be a
// string, which is how Protobuf's own JSON writes 64 bits.
func numberBits(f *protoField, v value) (uint64, bool) {
	size := 64
	if strings.HasSuffix(f.kind.String(), "32") {
		size = 32
	}

	switch f.kind {
	case protoreflect.BoolKind:
		return protowire.EncodeBool(v.text == "true"), v.kind == jsonBool
	case protoreflect.Uint32Kind, protoreflect.Fixed32Kind, protoreflect.Uint64Kind, protoreflect.Fixed64Kind:
		return v.uint(size)
	case protoreflect.Sint32Kind, protoreflect.Sint64Kind:
		n, ok := v.int(size)
		return protowire.EncodeZigZag(n), ok
	case protoreflect.EnumKind:
		return enumBits(f.enum, v)
	}
	n, ok := v.int(size)
	return uint64(n), ok
}

// enumBits accepts a value's name or number. Readers of a closed enum would drop an undeclared one.
func enumBits(enum *protoType, v value) (uint64, bool) {
	switch v.kind {
	case jsonNull:
		return 0, enum.name == "NullValue" && enum.in("google", "protobuf")
	case jsonString:
		n, ok := enum.numbers[v.text]
		return uint64(n), ok
	}
	n, ok := v.int(32)
	return uint64(n), ok && (!enum.closed || enum.values[int32(n)] != "")
}
