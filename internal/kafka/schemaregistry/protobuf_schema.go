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
	"google.golang.org/protobuf/types/descriptorpb"
)

// protoElementBytes is the most memory that a parsed schema was found to keep for each element.
const protoElementBytes = 700

// descriptorProtoBytes is a high estimate of the memory for the types of descriptor.proto.
const descriptorProtoBytes = 128 << 10

// builtins declares the types that schemas may import without a reference, in one file for each
// package. As text, they cost nothing at startup.
//
//go:embed builtin/*.proto
var builtins embed.FS

// protobufSchema is a .proto file with the types that it may use.
type protobufSchema struct {
	types    protoType    // the outermost scope
	messages []*protoType // of the file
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
	imported, err := s.parseBuiltins(files)
	if err != nil {
		return nil, err
	}
	for _, file := range imported {
		if _, err = link(&s.types, file); err != nil {
			return nil, err
		}
	}

	messagesOf := make(map[string][]*protoType)
	for i, file := range files {
		if s.messages, err = link(&s.types, file); err != nil {
			return nil, err
		}
		// In a file that only passes another one on, the message indexes refer to that other file.
		if len(file.MessageType)+len(file.EnumType) == 0 && len(file.Dependency) == 1 && len(file.PublicDependency) == 1 {
			s.messages = messagesOf[file.Dependency[0]]
		}
		messagesOf[sources[i].name] = s.messages
	}
	return &schema{format: FormatProtobuf, decode: s.decode, protobuf: s, memoryBytes: s.textBytes + protoElementBytes*s.elements}, nil
}

// parseBuiltins returns the built-in packages that the files import from.
func (s *protobufSchema) parseBuiltins(files []*descriptorpb.FileDescriptorProto) (parsed []*descriptorpb.FileDescriptorProto, _ error) {
	imported := make(map[string]bool)
	for _, file := range files {
		for _, dependency := range file.Dependency {
			imported[strings.ReplaceAll(path.Dir(dependency), "/", ".")] = true
			imported[dependency] = true
		}
	}
	if imported["google/protobuf/descriptor.proto"] {
		parsed = append(parsed, descriptorProto())
		s.textBytes += descriptorProtoBytes
	}
	imported["google.protobuf"] = imported["google.protobuf"] || imported["google.type"] // which uses it
	for _, name := range []string{"google.protobuf", "google.type", "confluent.type"} {
		if !imported[name] {
			continue
		}
		text, _ := builtins.ReadFile("builtin/" + name + ".proto") // embedded
		file, err := s.parseFile(source{name, string(text)})
		if err != nil {
			return nil, err
		}
		parsed = append(parsed, file)
	}
	return parsed, nil
}

// parseFile parses a file, and leaves its names unresolved.
func (s *protobufSchema) parseFile(from source) (*descriptorpb.FileDescriptorProto, error) {
	depth, elements := measure([]byte(from.text))
	compiled := compiledFile(from.text)
	if compiled != nil {
		elements = len(compiled) / descriptorElementBytes
	}
	s.elements, s.textBytes = s.elements+elements, s.textBytes+len(from.text)
	switch {
	case depth > depthMax:
		return nil, errTooDeep
	case s.elements > s.elementsMax:
		return nil, fmt.Errorf("more than %d brackets and separators, with its references", s.elementsMax)
	case compiled != nil:
		file, err := parseDescriptor(compiled)
		if err != nil {
			return nil, fmt.Errorf("neither a .proto file nor a descriptor in base64: %w", err)
		}
		countMapEntries(file.MessageType)
		return file, nil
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
	return result.FileDescriptorProto(), nil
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
