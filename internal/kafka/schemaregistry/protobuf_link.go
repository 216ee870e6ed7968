package schemaregistry

import (
	"cmp"
	"embed"
	"errors"
	"fmt"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/bufbuild/protocompile/linker"
	"github.com/bufbuild/protocompile/options"
	"github.com/bufbuild/protocompile/parser"
	"github.com/bufbuild/protocompile/reporter"
	protowalk "github.com/bufbuild/protocompile/walk"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"

	// These register the files that come with protoc. protocompile.WithStandardImports has them too,
	// but its package costs every process 200 KB and over a millisecond at its start.
	_ "google.golang.org/protobuf/types/known/anypb"
	_ "google.golang.org/protobuf/types/known/apipb"
	_ "google.golang.org/protobuf/types/known/durationpb"
	_ "google.golang.org/protobuf/types/known/emptypb"
	_ "google.golang.org/protobuf/types/known/fieldmaskpb"
	_ "google.golang.org/protobuf/types/known/sourcecontextpb"
	_ "google.golang.org/protobuf/types/known/structpb"
	_ "google.golang.org/protobuf/types/known/timestamppb"
	_ "google.golang.org/protobuf/types/known/typepb"
	_ "google.golang.org/protobuf/types/known/wrapperspb"
)

const (
	// protoElementBytes is above the memory that any linked schema was found to keep for each
	// element, apart from full names.
	protoElementBytes = 750
	// linkStepsMax limits the linker to a few seconds; see protoLinker.prepare.
	linkStepsMax = 1 << 29
)

// builtins declares the types that schemas may import without a reference, besides Protobuf's own.
// It has one file for each directory of imports.
//
//go:embed builtin/*.proto
var builtins embed.FS

// protoLinker links the files of one schema. It calls the stages of protocompile itself, because
// its Compiler rejects what registries hold: explicit entry types of maps, and options whose import
// is missing.
type protoLinker struct {
	protoParser
	schema *protobufSchema

	linked      linker.Files
	symbols     linker.Symbols
	hasBuiltin  map[string]bool
	steps       int
	memoryBytes int
}

func parseProtobuf(sources []source, elementsMax int) (*schema, error) {
	s := &protobufSchema{implicit: make(map[protoreflect.FullName]bool)}
	l := protoLinker{protoParser: protoParser{elementsMax: elementsMax}, schema: s, hasBuiltin: make(map[string]bool)}
	messagesOf := make(map[string]protoreflect.MessageDescriptors)
	for _, from := range sources {
		if isBuiltin(from.name) { // some serializers register these files as references
			continue
		}
		file, passedOn, err := l.add(from)
		if err != nil {
			return nil, err
		}

		// In a file that only passes another one on, the message indexes refer to that other file.
		s.messages = file.Messages()
		if standard, _ := findBuiltin(passedOn); standard != nil {
			s.messages = standard.Messages()
		} else if passedOn != "" && messagesOf[passedOn] != nil {
			s.messages = messagesOf[passedOn]
		}
		messagesOf[from.name] = s.messages
	}
	return &schema{format: FormatProtobuf, decode: s.decode, protobuf: s, memoryBytes: l.memoryBytes + protoElementBytes*l.elements}, nil
}

// add links a file. If that only has a public import, passedOn is the path of the import.
//
// The file sees the types of all earlier files, whatever it imports. So no import is opened, and one
// that is missing matters only if a field needs it.
func (l *protoLinker) add(from source) (_ protoreflect.FileDescriptor, passedOn string, err error) {
	parsed, err := l.parse(from)
	if err != nil {
		return nil, "", err
	}
	file := parsed.FileDescriptorProto()
	if len(file.MessageType)+len(file.EnumType) == 0 && len(file.Dependency) == 1 && len(file.PublicDependency) == 1 {
		passedOn = file.Dependency[0]
	}

	for _, name := range file.Dependency {
		if err := l.addBuiltin(name); err != nil {
			return nil, "", err
		}
	}
	l.memoryBytes += len(from.text)
	if err := l.prepare(file, parsed.AST() != nil); err != nil {
		return nil, "", err
	}
	if err := l.link(parsed); err != nil {
		return nil, "", err
	}

	// The linker's own descriptors keep the syntax tree, and search for a field in linear time.
	descriptor, err := protodesc.NewFile(file, &l.schema.files)
	if err != nil {
		return nil, "", err
	}
	return descriptor, passedOn, l.schema.files.RegisterFile(descriptor)
}

// link resolves the names and interprets the options in a parsed file. The library panics on some
// invalid files, from which its Compiler recovers in the same way.
func (l *protoLinker) link(parsed parser.Result) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("it cannot be linked: %v", p)
		}
	}()

	handler := reporter.NewHandler(nil)
	linked, err := linker.Link(parsed, l.linked, &l.symbols, handler)
	if err != nil {
		return err
	}
	l.linked = append(l.linked, linked)
	_, err = options.InterpretOptions(linked, handler)
	return err
}

// addBuiltin links the built-in file for an import, if there is one and it is not linked yet.
func (l *protoLinker) addBuiltin(name string) error {
	standard, own := findBuiltin(name)
	id := cmp.Or(own.name, name)
	if l.hasBuiltin[id] || standard == nil && own.text == "" {
		return nil
	}
	l.hasBuiltin[id] = true

	if standard == nil {
		_, _, err := l.add(own)
		return err
	}
	linked, err := linker.NewFileRecursive(standard)
	l.linked = append(l.linked, linked)
	return cmp.Or(err, l.schema.files.RegisterFile(standard))
}

// findBuiltin returns the file that comes with protoc for an import, or else that in builtins.
func findBuiltin(name string) (standard protoreflect.FileDescriptor, own source) {
	if strings.HasPrefix(name, "google/protobuf/") {
		standard, _ = protoregistry.GlobalFiles.FindFileByPath(name) // nil if there is none
		return standard, source{}
	}
	name = "builtin/" + strings.ReplaceAll(path.Dir(name), "/", ".") + ".proto"
	text, _ := builtins.ReadFile(name) // empty if there is none
	return nil, source{name: name, text: string(text)}
}

func isBuiltin(name string) bool {
	standard, own := findBuiltin(name)
	return standard != nil || own.text != ""
}

// prepare makes a file import all earlier ones, removes what does not affect a payload, and counts
// the time and memory that linking it takes.
func (l *protoLinker) prepare(file *descriptorpb.FileDescriptorProto, isText bool) error {
	file.Name = new(strconv.Itoa(len(l.linked)))
	file.Dependency, file.PublicDependency, file.WeakDependency = nil, nil, nil
	for _, earlier := range l.linked {
		file.Dependency = append(file.Dependency, earlier.Path())
	}
	file.Service, file.Extension, file.SourceCodeInfo = nil, nil, nil
	keepPayloadOptions(file)

	// The linker looks for a type in each import and at each level of the package, and finds an
	// import by a linear search.
	stepsPerType := (1 + strings.Count(file.GetPackage(), ".")) * (len(l.linked) + 10) * (len(l.linked) + 10)
	return protowalk.DescriptorProtos(file, func(name protoreflect.FullName, element proto.Message) error {
		switch e := element.(type) {
		case *descriptorpb.DescriptorProto:
			e.Extension, e.ExtensionRange = nil, nil
			if isText && e.Options.GetMapEntry() { // set by the parser, not by an option
				l.schema.implicit[name] = true
			}
		case *descriptorpb.FieldDescriptorProto:
			if e.TypeName != nil {
				l.steps += stepsPerType
			}
		}
		keepPayloadOptions(element)

		l.memoryBytes += 2 * len(name)
		switch {
		case len(name) > nameBytesMax:
			return errNameTooLong
		case l.steps > linkStepsMax:
			return errors.New("resolving its type names takes too many steps")
		}
		return nil
	})
}

// payloadOptions are the options that a reader or a writer needs. Any other may be custom, or unknown
// to the library. map_entry is not needed; see isMap.
var payloadOptions = []string{"allow_alias", "default", "features", "json_name", "packed"}

// keepPayloadOptions removes all other options from the text of a file or of an element in it.
func keepPayloadOptions(element proto.Message) {
	m := element.ProtoReflect()
	all := m.Get(m.Descriptor().Fields().ByName("options")).Message()
	field := all.Descriptor().Fields().ByName("uninterpreted_option")
	if !all.Has(field) {
		return
	}

	parsed, kept := all.Get(field).List(), all.NewField(field).List()
	for i := range parsed.Len() {
		name := parsed.Get(i).Message().Interface().(*descriptorpb.UninterpretedOption).Name
		isCustom := slices.ContainsFunc(name, (*descriptorpb.UninterpretedOption_NamePart).GetIsExtension)
		if !isCustom && len(name) > 0 && slices.Contains(payloadOptions, name[0].GetNamePart()) {
			kept.Append(parsed.Get(i))
		}
	}
	all.Set(field, protoreflect.ValueOfList(kept))
}
