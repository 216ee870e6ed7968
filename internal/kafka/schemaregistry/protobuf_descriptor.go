package schemaregistry

import (
	"encoding/base64"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/descriptorpb"
)

// descriptorElementBytes is how many bytes of a compiled file count as one element of a text.
const descriptorElementBytes = 8

// compiledFile returns the FileDescriptorProto that text holds in base64, or nil. Serializers
// register a schema in that form, and some registries return it unchanged. No .proto text with a
// declaration is valid base64.
func compiledFile(text string) []byte {
	compiled, err := base64.StdEncoding.DecodeString(strings.TrimSpace(text))
	if err != nil || len(compiled) == 0 {
		return nil
	}
	return compiled
}

func parseDescriptor(compiled []byte) (*descriptorpb.FileDescriptorProto, error) {
	file := new(descriptorpb.FileDescriptorProto)
	options := proto.UnmarshalOptions{RecursionLimit: depthMax, AllowPartial: true, DiscardUnknown: true}
	return file, options.Unmarshal(compiled, file)
}

// countMapEntries makes the entry types of maps count for message indexes. In a compiled file they
// are nested messages like any other.
func countMapEntries(messages []*descriptorpb.DescriptorProto) {
	for _, m := range messages {
		if m.Options != nil {
			m.Options.MapEntry = nil
		}
		countMapEntries(m.NestedType)
	}
}

// descriptorProto declares the types of google/protobuf/descriptor.proto, from the library's copy.
func descriptorProto() *descriptorpb.FileDescriptorProto {
	from := descriptorpb.File_google_protobuf_descriptor_proto
	return &descriptorpb.FileDescriptorProto{
		Name:        new(from.Path()),
		Package:     new(string(from.Package())),
		MessageType: describeMessages(from.Messages()),
		EnumType:    describeEnums(from.Enums()),
	}
}

func describeMessages(messages protoreflect.MessageDescriptors) (all []*descriptorpb.DescriptorProto) {
	for i := range messages.Len() {
		from := messages.Get(i)
		m := &descriptorpb.DescriptorProto{
			Name:       new(string(from.Name())),
			NestedType: describeMessages(from.Messages()),
			EnumType:   describeEnums(from.Enums()),
		}
		for j := range from.Fields().Len() {
			m.Field = append(m.Field, describeField(from.Fields().Get(j)))
		}
		all = append(all, m)
	}
	return all
}

func describeField(from protoreflect.FieldDescriptor) *descriptorpb.FieldDescriptorProto {
	f := &descriptorpb.FieldDescriptorProto{
		Name:   new(string(from.Name())),
		Number: new(int32(from.Number())),
		Label:  new(descriptorpb.FieldDescriptorProto_Label(from.Cardinality())),
		Type:   new(descriptorpb.FieldDescriptorProto_Type(from.Kind())),
	}
	switch {
	case from.Message() != nil:
		f.TypeName = new("." + string(from.Message().FullName()))
	case from.Enum() != nil:
		f.TypeName = new("." + string(from.Enum().FullName()))
	}
	return f
}

func describeEnums(enums protoreflect.EnumDescriptors) (all []*descriptorpb.EnumDescriptorProto) {
	for i := range enums.Len() {
		from := enums.Get(i)
		e := &descriptorpb.EnumDescriptorProto{Name: new(string(from.Name()))}
		for j := range from.Values().Len() {
			v := from.Values().Get(j)
			e.Value = append(e.Value, &descriptorpb.EnumValueDescriptorProto{Name: new(string(v.Name())), Number: new(int32(v.Number()))})
		}
		all = append(all, e)
	}
	return all
}
