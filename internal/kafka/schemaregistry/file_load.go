package schemaregistry

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/oncemq/oncemq/internal/base/memlimit"
	"github.com/oncemq/oncemq/internal/base/textfile"
)

// FileConfig names a local schema.
type FileConfig struct {
	// Path is a .proto file, or with any other extension an Avro schema.
	Path string
	// Message is the name of a Protobuf message, or the full name of an Avro type. If it is empty,
	// Avro uses the whole schema, and Protobuf the message indexes or the file's only message.
	Message string
	Prefix  Prefix // PrefixAuto if empty
	// Open opens Path and the files that it imports.
	Open func(path string) (io.ReadCloser, error)
}

// LoadFile reads and parses a schema with its imports. The error may wrap ErrNoMessage.
func LoadFile(cfg FileConfig) (*File, error) {
	l := fileLoader{FileConfig: cfg, limits: limitsFor(memlimit.Plan{}), seen: make(map[string]bool)}
	text, err := l.read(cfg.Path)
	if err != nil {
		return nil, err
	}

	file := &File{prefix: cmp.Or(cfg.Prefix, PrefixAuto)}
	switch {
	case strings.TrimSpace(text) == "":
		return nil, errors.New("the file is empty")
	case strings.EqualFold(filepath.Ext(cfg.Path), ".proto"):
		err = l.loadProtobuf(file, text)
	default:
		err = l.loadAvro(file, text)
	}
	if err != nil {
		return nil, err
	}
	file.Warnings = l.warnings
	return file, nil
}

// fileLoader is one call of LoadFile.
type fileLoader struct {
	FileConfig
	limits    *limits
	textBytes int
	warnings  []string

	sources []source        // each after those that it imports
	seen    map[string]bool // paths
	missing []string        // imports that were not found
}

// read returns the text of a file, with LF as its line ends.
func (l *fileLoader) read(path string) (string, error) {
	f, err := l.Open(path)
	if err != nil {
		return "", err
	}
	defer f.Close()

	data, err := io.ReadAll(io.LimitReader(f, int64(l.limits.schemaBytes-l.textBytes)+1))
	if err != nil {
		return "", err
	}
	l.textBytes += len(data)
	if l.textBytes > l.limits.schemaBytes {
		return "", fmt.Errorf("the schema is %w", l.limits.schemaTooLarge())
	}

	text, err := textfile.Decode(data)
	if err != nil {
		return "", err
	}
	return strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(string(text)), nil
}

func (l *fileLoader) loadAvro(file *File, text string) (err error) {
	text = withoutComments(text)
	var tree any
	if e, ok := errors.AsType[*json.SyntaxError](json.Unmarshal([]byte(text), &tree)); ok {
		return fmt.Errorf("invalid avro schema: line %d: %w; the name of a Protobuf file must end in .proto",
			1+strings.Count(text[:e.Offset], "\n"), e)
	}
	for _, name := range slices.Compact(slices.Sorted(slices.Values(ignoredLogicalTypes(tree)))) {
		l.warnings = append(l.warnings, fmt.Sprintf("logical type %.100q is ignored where it is unknown, "+
			"does not fit its type, or has an invalid precision or scale", name))
	}

	sources := []source{{text: text}}
	if l.Message != "" {
		name, _ := json.Marshal(l.Message) // a string always encodes
		sources = append(sources, source{text: string(name)})
	}
	file.schema, err = parse("AVRO", sources, l.limits)
	return err
}

func ignoredLogicalTypes(tree any) (names []string) {
	switch node := tree.(type) {
	case []any:
		for _, element := range node {
			names = append(names, ignoredLogicalTypes(element)...)
		}
	case map[string]any:
		if name := node["logicalType"]; name != nil && !hasValidLogicalType(node) {
			names = append(names, fmt.Sprint(name))
		}
		for _, key := range avroChildKeys {
			names = append(names, ignoredLogicalTypes(node[key])...)
		}
	}
	return names
}

// withoutComments removes the comments that Avro's Java parser allows in JSON, such as a license.
// It keeps their line ends.
func withoutComments(text string) string {
	var kept strings.Builder
	for inString := false; text != ""; {
		n := 1
		switch {
		case inString && text[0] == '\\':
			n = min(2, len(text))
		case text[0] == '"':
			inString = !inString
		case !inString && strings.HasPrefix(text, "//"):
			_, text, _ = strings.Cut(text, "\n")
			kept.WriteByte('\n')
			continue
		case !inString && strings.HasPrefix(text, "/*"):
			var comment string
			comment, text, _ = strings.Cut(text[2:], "*/")
			kept.WriteString(" " + strings.Repeat("\n", strings.Count(comment, "\n")))
			continue
		}
		kept.WriteString(text[:n])
		text = text[n:]
	}
	return kept.String()
}

func (l *fileLoader) loadProtobuf(file *File, text string) (err error) {
	if err := l.addProtobuf(l.Path, source{name: filepath.Base(l.Path), text: text}, nil); err != nil {
		return err
	}
	if file.schema, err = parse("PROTOBUF", l.sources, l.limits); err != nil {
		return err
	}

	// A missing import matters only if a field needs it. Many imports only declare options.
	s := file.protobuf
	if f := s.types.undefinedField(); f != nil && len(l.missing) > 0 {
		return fmt.Errorf("type %.100q is not defined, and these imports were not found: %.300q", f.typeName, l.missing)
	} else if f != nil {
		return fmt.Errorf("type %.100q is not defined", f.typeName)
	}
	if len(s.messages) == 0 {
		return errors.New("the file has no message")
	}

	if l.Message == "" {
		if file.prefix == PrefixNone && len(s.messages) > 1 {
			return ErrNoMessage
		}
		return nil
	}
	file.message = s.messages[0].parent.resolve(l.Message)
	if file.message == nil || file.message.kind != protoreflect.MessageKind {
		var names []string
		for _, m := range s.messages {
			names = append(names, m.name)
		}
		return fmt.Errorf("message %.100q is not in the file, which has %.300s", l.Message, strings.Join(names, ", "))
	}
	return nil
}

// addProtobuf adds a file after its imports. It looks for those where its importers do, then beside
// the file, and then in the directory at which its package begins, as in ROOT/shop/v1/payment.proto.
func (l *fileLoader) addProtobuf(path string, from source, inherited []string) error {
	l.seen[filepath.Clean(path)] = true
	if len(l.seen) > 1+referencesMax {
		return fmt.Errorf("more than %d imports", referencesMax)
	}
	parsed, err := (&protobufSchema{elementsMax: l.limits.protoElements}).parseFile(from)
	if err != nil {
		return fmt.Errorf("invalid protobuf schema: %.300s", err.Error())
	}

	dir := filepath.Dir(path)
	roots := append(slices.Clone(inherited), dir)
	packageDir := filepath.FromSlash("/" + strings.ReplaceAll(parsed.GetPackage(), ".", "/"))
	if root, ok := strings.CutSuffix(dir, packageDir); ok {
		roots = append(roots, root+string(filepath.Separator))
	}
	for _, name := range parsed.Dependency {
		if err := l.addImport(name, roots); err != nil {
			return err
		}
	}

	l.sources = append(l.sources, from)
	return nil
}

func (l *fileLoader) addImport(name string, roots []string) error {
	for _, root := range roots {
		path := filepath.Join(root, filepath.FromSlash(name))
		if l.seen[path] {
			return nil
		}
		text, err := l.read(path)
		switch {
		case err == nil:
			return l.addProtobuf(path, source{name: name, text: text}, roots)
		case !errors.Is(err, fs.ErrNotExist):
			return fmt.Errorf("import %.100q: %w", name, err)
		}
	}

	builtin := strings.HasPrefix(name, "google/protobuf/") || strings.HasPrefix(name, "google/type/") || strings.HasPrefix(name, "confluent/")
	if !builtin && !slices.Contains(l.missing, name) {
		l.missing = append(l.missing, name)
	}
	return nil
}

// undefinedField returns a field within t whose type is not defined, or nil.
func (t *protoType) undefinedField() *protoField {
	for _, f := range t.fields {
		if f.kind == 0 {
			return f
		}
	}
	for _, name := range slices.Sorted(maps.Keys(t.members)) {
		if f := t.members[name].undefinedField(); f != nil {
			return f
		}
	}
	return nil
}
