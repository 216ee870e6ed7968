package schemaregistry

import (
	"cmp"
	"embed"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/bufbuild/protocompile/parser"
	"github.com/bufbuild/protocompile/reporter"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"
)

// builtins declares the types that schemas may import without a reference, in one file for each
// package. As text, they cost nothing at startup.
//
//go:embed builtin/*.proto
var builtins embed.FS

// protobufSchema is a .proto file with the types that it may use.
type protobufSchema struct {
	root  protoreflect.FileDescriptor
	files protoregistry.Files
	paths []string
}

func parseProtobuf(sources []source) (func([]byte) ([]byte, error), error) {
	s := new(protobufSchema)
	var files []*descriptorpb.FileDescriptorProto
	for _, source := range sources {
		file, err := parseProtoFile(source)
		if err != nil {
			return nil, err
		}
		files = append(files, file)
	}
	if err := s.addBuiltins(files); err != nil {
		return nil, err
	}
	for _, file := range files {
		if err := s.add(file); err != nil {
			return nil, err
		}
	}
	return s.decode, nil
}

// addBuiltins adds the built-in packages that the files import from, without the types that the
// files declare themselves: some serializers register these as references.
func (s *protobufSchema) addBuiltins(files []*descriptorpb.FileDescriptorProto) error {
	declared, imported := make(map[string]bool), make(map[string]bool)
	for _, file := range files {
		for _, m := range file.MessageType {
			declared[file.GetPackage()+"."+m.GetName()] = true
		}
		for _, e := range file.EnumType {
			declared[file.GetPackage()+"."+e.GetName()] = true
		}
		for _, dependency := range file.Dependency {
			imported[strings.ReplaceAll(path.Dir(dependency), "/", ".")] = true
		}
	}
	for _, name := range []string{"google.protobuf", "google.type", "confluent.type"} {
		if !imported[name] {
			continue
		}
		text, _ := builtins.ReadFile("builtin/" + name + ".proto") // embedded
		file, err := parseProtoFile(source{name, string(text)})
		if err != nil {
			return err
		}
		file.MessageType = slices.DeleteFunc(file.MessageType, func(m *descriptorpb.DescriptorProto) bool { return declared[name+"."+m.GetName()] })
		file.EnumType = slices.DeleteFunc(file.EnumType, func(e *descriptorpb.EnumDescriptorProto) bool { return declared[name+"."+e.GetName()] })
		if err := s.add(file); err != nil {
			return err
		}
	}
	return nil
}

// add links a file. It sees the types of all earlier files, whatever it imports, so an import is
// never opened. An undefined type fails only the records that use it.
func (s *protobufSchema) add(file *descriptorpb.FileDescriptorProto) (err error) {
	file.Name = proto.String(fmt.Sprint(len(s.paths), ".proto"))
	file.Dependency, file.PublicDependency, file.WeakDependency = s.paths, nil, nil
	if s.root, err = (protodesc.FileOptions{AllowUnresolvable: true}).New(file, &s.files); err != nil {
		return err
	}
	s.paths = append(s.paths, file.GetName())
	return s.files.RegisterFile(s.root)
}

// parseProtoFile returns the messages and enums of a file, with only the options that decoding needs.
func parseProtoFile(s source) (*descriptorpb.FileDescriptorProto, error) {
	if nestsDeeper([]byte(s.text), depthMax) {
		return nil, errTooDeep
	}
	handler := reporter.NewHandler(nil)
	tree, err := parser.Parse(fmt.Sprintf("%.100s", cmp.Or(s.name, "schema")), strings.NewReader(s.text), handler)
	if err != nil {
		return nil, err
	}
	result, err := parser.ResultFromAST(tree, false, handler)
	if err != nil {
		return nil, err
	}
	file := result.FileDescriptorProto()
	file.Service, file.Extension = nil, nil
	file.Options = &descriptorpb.FileOptions{Features: presence(file.Options.GetUninterpretedOption())}
	return file, simplifyProtoTypes(file.MessageType, file.EnumType, len(file.GetPackage()))
}

// simplifyProtoTypes is parseProtoFile's work on the types in a scope whose name has scopeBytes.
func simplifyProtoTypes(messages []*descriptorpb.DescriptorProto, enums []*descriptorpb.EnumDescriptorProto, scopeBytes int) error {
	if scopeBytes > nameBytesMax {
		return errNameTooLong
	}
	for _, e := range enums {
		numbers := make(map[int32]bool)
		for _, v := range e.Value {
			v.Options, numbers[v.GetNumber()] = nil, true
		}
		e.Options = &descriptorpb.EnumOptions{AllowAlias: proto.Bool(len(numbers) < len(e.Value))}
		e.ReservedName, e.ReservedRange = nil, nil
	}
	for _, m := range messages {
		m.Options = &descriptorpb.MessageOptions{MapEntry: proto.Bool(m.Options.GetMapEntry())}
		m.Extension, m.ExtensionRange, m.ReservedName, m.ReservedRange = nil, nil, nil, nil
		for _, f := range m.Field {
			if len(f.GetTypeName()) > nameBytesMax {
				return errNameTooLong
			}
			f.Options = &descriptorpb.FieldOptions{Features: presence(f.Options.GetUninterpretedOption())}
		}
		if err := simplifyProtoTypes(m.NestedType, m.EnumType, scopeBytes+1+len(m.GetName())); err != nil {
			return err
		}
	}
	return nil
}

// presence returns the option features.field_presence of an edition, or nil.
func presence(options []*descriptorpb.UninterpretedOption) *descriptorpb.FeatureSet {
	for _, o := range options {
		if len(o.Name) == 2 && o.Name[0].GetNamePart() == "features" && o.Name[1].GetNamePart() == "field_presence" {
			value := descriptorpb.FeatureSet_FieldPresence_value[o.GetIdentifierValue()]
			return &descriptorpb.FeatureSet{FieldPresence: descriptorpb.FeatureSet_FieldPresence(value).Enum()}
		}
	}
	return nil
}
