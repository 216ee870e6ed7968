package schemaregistry

import (
	"cmp"
	"embed"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/bufbuild/protocompile/ast"
	"github.com/bufbuild/protocompile/parser"
	"github.com/bufbuild/protocompile/reporter"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"
)

const (
	// protoElementBytes is the most memory that a parsed schema was found to keep for each element.
	protoElementBytes = 700
	// protoScopesMax limits the packages and messages around a type. Each is searched for each name.
	protoScopesMax = 32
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
	// The size of the files that have been parsed.
	elements, textBytes int
	elementsMax         int
}

func parseProtobuf(sources []source, elementsMax int) (*schema, error) {
	s := &protobufSchema{elementsMax: elementsMax}
	var files []*descriptorpb.FileDescriptorProto
	for _, source := range sources {
		file, err := s.parseFile(source)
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
	return &schema{format: FormatProtobuf, decode: s.decode, memoryBytes: s.textBytes + protoElementBytes*s.elements}, nil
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
	imported["google.protobuf"] = imported["google.protobuf"] || imported["google.type"] // which uses it
	for _, name := range []string{"google.protobuf", "google.type", "confluent.type"} {
		if !imported[name] {
			continue
		}
		text, _ := builtins.ReadFile("builtin/" + name + ".proto") // embedded
		file, err := s.parseFile(source{name, string(text)})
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

// parseFile returns the messages and enums of a file, with only the options that decoding needs.
func (s *protobufSchema) parseFile(from source) (*descriptorpb.FileDescriptorProto, error) {
	depth, elements := measure([]byte(from.text))
	s.elements, s.textBytes = s.elements+elements, s.textBytes+len(from.text)
	switch {
	case depth > depthMax:
		return nil, errTooDeep
	case s.elements > s.elementsMax:
		return nil, fmt.Errorf("more than %d brackets and separators, with its references", s.elementsMax)
	}
	handler := reporter.NewHandler(nil)
	tree, err := parser.Parse(fmt.Sprintf("%.100s", cmp.Or(from.name, "schema")), strings.NewReader(from.text), handler)
	if err != nil {
		return nil, err
	}
	if err := screenProto(tree); err != nil {
		return nil, err
	}
	result, err := parser.ResultFromAST(tree, false, handler)
	if err != nil {
		return nil, err
	}
	file := result.FileDescriptorProto()
	file.Service, file.Extension = nil, nil
	file.Options = &descriptorpb.FileOptions{Features: presence(file.Options.GetUninterpretedOption())}
	return file, simplifyProtoTypes(file.MessageType, file.EnumType, file.GetPackage())
}

// screenProto rejects or removes what the later steps would spend quadratic time or more on: long
// names, repeated fields of one name, and reserved names.
func screenProto(tree *ast.FileNode) error {
	checkFields := func(body *ast.MessageBody) error {
		body.Decls = withoutReserved(body.Decls)
		seen := make(map[string]bool)
		for _, declaration := range body.Decls {
			if f, ok := declaration.(*ast.FieldNode); ok {
				if seen[f.Name.Val] {
					return fmt.Errorf("field %.100q is declared twice", f.Name.Val)
				}
				seen[f.Name.Val] = true
			}
		}
		return nil
	}
	return ast.Walk(tree, &ast.SimpleVisitor{
		DoVisitMessageNode: func(m *ast.MessageNode) error { return checkFields(&m.MessageBody) },
		DoVisitGroupNode:   func(g *ast.GroupNode) error { return checkFields(&g.MessageBody) },
		DoVisitEnumNode: func(e *ast.EnumNode) error {
			e.Decls = withoutReserved(e.Decls)
			return nil
		},
		DoVisitIdentValueNode: func(name ast.IdentValueNode) error {
			if len(name.AsIdentifier()) > nameBytesMax {
				return errNameTooLong
			}
			return nil
		},
	})
}

func withoutReserved[T ast.Node](declarations []T) []T {
	return slices.DeleteFunc(declarations, func(d T) bool {
		_, reserved := ast.Node(d).(*ast.ReservedNode)
		return reserved
	})
}

// simplifyProtoTypes is parseFile's work on the types in a package or a message.
func simplifyProtoTypes(messages []*descriptorpb.DescriptorProto, enums []*descriptorpb.EnumDescriptorProto, scope string) error {
	switch {
	case len(scope) > nameBytesMax:
		return errNameTooLong
	case strings.Count(scope, ".") >= protoScopesMax:
		return fmt.Errorf("a name has more than %d parts", protoScopesMax)
	}
	for _, e := range enums {
		numbers := make(map[int32]bool)
		for _, v := range e.Value {
			v.Options, numbers[v.GetNumber()] = nil, true
		}
		e.Options = &descriptorpb.EnumOptions{AllowAlias: proto.Bool(len(numbers) < len(e.Value))}
	}
	for _, m := range messages {
		if !m.Options.GetMapEntry() {
			m.Options = nil
		}
		m.Extension, m.ExtensionRange = nil, nil
		for _, f := range m.Field {
			if f.Options != nil {
				f.Options = &descriptorpb.FieldOptions{Features: presence(f.Options.UninterpretedOption)}
			}
		}
		if err := simplifyProtoTypes(m.NestedType, m.EnumType, scope+"."+m.GetName()); err != nil {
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
