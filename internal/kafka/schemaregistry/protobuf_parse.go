package schemaregistry

import (
	"cmp"
	"encoding/base64"
	"fmt"
	"slices"
	"strings"

	"github.com/bufbuild/protocompile/ast"
	"github.com/bufbuild/protocompile/parser"
	"github.com/bufbuild/protocompile/reporter"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/descriptorpb"
)

// descriptorElementBytes is how many bytes of a compiled file count as one element of a text.
const descriptorElementBytes = 8

// protoParser parses the files of one schema, within the limit on their total size.
type protoParser struct{ elements, elementsMax int }

// parse parses a file, and leaves its names unresolved. The file may also be a FileDescriptorProto
// in base64: serializers register a schema in that form, and some registries return it unchanged.
// No .proto text with a declaration is valid base64.
func (p *protoParser) parse(from source) (parser.Result, error) {
	depth, elements := measure([]byte(from.text))
	compiled, err := base64.StdEncoding.DecodeString(strings.TrimSpace(from.text))
	isCompiled := err == nil && len(compiled) > 0
	if isCompiled {
		elements = len(compiled) / descriptorElementBytes
	}

	p.elements += elements
	switch {
	case depth > depthMax:
		return nil, errTooDeep
	case p.elements > p.elementsMax:
		return nil, fmt.Errorf("more than %d brackets and separators, with its references", p.elementsMax)
	case isCompiled:
		file := new(descriptorpb.FileDescriptorProto)
		options := proto.UnmarshalOptions{RecursionLimit: depthMax, AllowPartial: true, DiscardUnknown: true}
		if err := options.Unmarshal(compiled, file); err != nil {
			return nil, fmt.Errorf("neither a .proto file nor a descriptor in base64: %w", err)
		}
		return parser.ResultWithoutAST(file), nil
	}

	handler := reporter.NewHandler(nil)
	tree, err := parser.Parse(fmt.Sprintf("%.100s", cmp.Or(from.name, "schema")), strings.NewReader(from.text), handler)
	if err != nil {
		return nil, err
	}
	if err := screenProto(tree); err != nil {
		return nil, err
	}
	return parser.ResultFromAST(tree, false, handler)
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
