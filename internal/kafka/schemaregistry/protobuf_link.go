package schemaregistry

import (
	"fmt"
	"strings"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/descriptorpb"
)

// This file resolves the names in parsed files. The linkers of protocompile and protodesc reject
// schemas that a registry can hold, such as one that reaches two versions of a reference. They
// also take quadratic time on a message with many optional fields.

// protoScopesMax limits the packages and messages around a type. Each is searched for each name.
const protoScopesMax = 32

// protoType is a message, an enum, or a package, whose kind is 0.
type protoType struct {
	name    string
	kind    protoreflect.Kind
	parent  *protoType
	depth   int                   // the number of its ancestors
	members map[string]*protoType // by name

	values  map[int32]string // of an enum; the first of its aliases
	numbers map[string]int32 // of an enum, with all aliases
	closed  bool             // of an enum; see protoFeatures

	fields   []*protoField // in the order of their declaration
	byNumber map[protowire.Number]*protoField
	messages []*protoType // nested, in the order of their declaration
	mapEntry bool         // implied by a map field
}

// protoField is a field of a message.
type protoField struct {
	name, typeName string
	number         protowire.Number
	kind           protoreflect.Kind // 0 if its type is not defined
	message, enum  *protoType
	oneof          int32 // counts from 1; 0 outside a oneof
	list, isMap    bool
	jsonName       string
	protoFeatures

	// defaultText is the declared default, or nil. defaultData is that value as on the wire.
	defaultText *string
	defaultData []byte
}

// declare adds a member. It replaces an earlier type of that name, because some serializers
// register the built-in types as references.
func (t *protoType) declare(name string, kind protoreflect.Kind) (*protoType, error) {
	if t.depth == protoScopesMax {
		return nil, fmt.Errorf("a name has more than %d parts", protoScopesMax)
	}
	if t.members == nil {
		t.members = make(map[string]*protoType)
	}
	if kind != 0 || t.members[name] == nil {
		t.members[name] = &protoType{name: name, kind: kind, parent: t, depth: t.depth + 1}
	}
	return t.members[name], nil
}

// find returns the message or enum with a dotted name below t, or nil.
func (t *protoType) find(name string) *protoType {
	for part := range strings.SplitSeq(name, ".") {
		if t = t.members[part]; t == nil {
			return nil
		}
	}
	if t.kind == 0 {
		return nil
	}
	return t
}

// resolve returns the type that a name has within t, or nil.
func (t *protoType) resolve(name string) *protoType {
	name, absolute := strings.CutPrefix(name, ".")
	for ; t != nil; t = t.parent {
		if found := t.find(name); found != nil && (!absolute || t.parent == nil) {
			return found
		}
	}
	return nil
}

// in reports whether t is declared directly in the package outer.inner.
func (t *protoType) in(outer, inner string) bool {
	return t.depth == 3 && t.parent.name == inner && t.parent.parent.name == outer
}

// link adds the types of a file below root, and returns its messages. The file sees the types of
// all earlier files, whatever it imports, so an import is never opened. An undefined type fails
// only the records that use it.
func link(root *protoType, file *descriptorpb.FileDescriptorProto) (messages []*protoType, err error) {
	scope := root
	for part := range strings.FieldsFuncSeq(file.GetPackage(), func(r rune) bool { return r == '.' }) {
		if scope, err = scope.declare(part, 0); err != nil {
			return nil, err
		}
	}
	if messages, err = scope.declareAll(file.MessageType, file.EnumType, fileFeatures(file)); err == nil {
		resolveFields(messages)
	}
	return messages, err
}

// declareAll adds the types of a package or a message. features are those of their file.
func (t *protoType) declareAll(messages []*descriptorpb.DescriptorProto, enums []*descriptorpb.EnumDescriptorProto, features protoFeatures) (declared []*protoType, _ error) {
	for _, from := range enums {
		e, err := t.declare(from.GetName(), protoreflect.EnumKind)
		if err != nil {
			return nil, err
		}
		e.values = make(map[int32]string)
		e.numbers = make(map[string]int32)
		e.closed = features.with(from.Options).closed
		for _, v := range from.Value {
			e.numbers[v.GetName()] = v.GetNumber()
			if e.values[v.GetNumber()] == "" {
				e.values[v.GetNumber()] = v.GetName()
			}
		}
	}
	for _, from := range messages {
		m, err := t.declare(from.GetName(), protoreflect.MessageKind)
		if err != nil {
			return nil, err
		}
		m.mapEntry, m.byNumber = from.Options.GetMapEntry(), make(map[protowire.Number]*protoField)
		for _, field := range from.Field {
			f := newProtoField(field, features)
			if m.byNumber[f.number] != nil {
				return nil, fmt.Errorf("message %.100q has two fields with the number %d", m.name, f.number)
			}
			m.fields, m.byNumber[f.number] = append(m.fields, f), f
		}
		if m.messages, err = m.declareAll(from.NestedType, from.EnumType, features); err != nil {
			return nil, err
		}
		declared = append(declared, m)
	}
	return declared, nil
}

func newProtoField(from *descriptorpb.FieldDescriptorProto, features protoFeatures) *protoField {
	f := &protoField{
		name: from.GetName(), typeName: from.GetTypeName(), number: protowire.Number(from.GetNumber()),
		list:          from.GetLabel() == descriptorpb.FieldDescriptorProto_LABEL_REPEATED,
		protoFeatures: features.ofField(from),
		jsonName:      jsonName(from),
		defaultText:   declaredDefault(from),
	}
	if f.typeName == "" {
		f.kind = protoreflect.Kind(from.GetType())
	}
	if from.OneofIndex != nil && !from.GetProto3Optional() {
		f.oneof = from.GetOneofIndex() + 1
	}
	return f
}

func resolveFields(messages []*protoType) {
	for _, m := range messages {
		resolveFields(m.messages) // first, since isEntry looks at their fields
		for _, f := range m.fields {
			switch t := m.resolve(f.typeName); {
			case t == nil:
			case t.kind == protoreflect.EnumKind:
				f.kind, f.enum = t.kind, t
			default:
				f.kind, f.message, f.presence = t.kind, t, true
				f.isMap = f.list && t.parent == m && isEntry(t, f.name)
			}
			if f.defaultText != nil {
				f.defaultData = encodeDefault(f, *f.defaultText)
			}
		}
	}
}

// isEntry reports whether m is the entry type of a map. It also recognizes a map tags that a
// registry has printed as a list of TagsEntry, as it does if the serializer has registered a
// compiled schema.
func isEntry(m *protoType, field string) bool {
	if len(m.fields) != 2 {
		return false
	}
	key, value := m.fields[0], m.fields[1]
	return key.name == "key" && key.number == 1 && key.typeName == "" && !key.list &&
		value.name == "value" && value.number == 2 &&
		strings.EqualFold(m.name, strings.ReplaceAll(field, "_", "")+"Entry")
}
