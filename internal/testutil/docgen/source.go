package docgen

import (
	"errors"
	"fmt"
	"go/ast"
	"go/build"
	"go/parser"
	"go/token"
	"go/types"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

const internal = "github.com/oncemq/oncemq/internal/"

// Source reads declarations from the sources under internal, so that the product need not export
// anything for its documentation. It is not safe for concurrent use.
type Source struct {
	goroot, root string
	files        *token.FileSet
	packages     map[string]*types.Package
	comments     map[token.Pos]string // of struct fields
}

// NewSource returns a Source for the module of the working directory.
func NewSource(t testing.TB) *Source {
	t.Helper()
	out, err := exec.Command("go", "env", "GOROOT", "GOMOD").Output()
	if err != nil {
		t.Fatalf("go env: %v", err)
	}
	goroot, gomod, _ := strings.Cut(strings.TrimSpace(string(out)), "\n")
	return &Source{goroot, filepath.Dir(gomod), token.NewFileSet(), map[string]*types.Package{}, map[token.Pos]string{}}
}

// Lookup returns the declaration with a name such as "kafka/wire.EntriesMax".
func (s *Source) Lookup(name string) (types.Object, error) {
	dir, symbol, _ := strings.Cut(name, ".")
	pkg, err := s.Import(internal + dir)
	if err != nil {
		return nil, err
	}
	if object := pkg.Scope().Lookup(symbol); object != nil {
		return object, nil
	}
	return nil, fmt.Errorf("%s is not declared", name)
}

// Import implements types.Importer. To stay fast it loads only the internal packages, time and math,
// and ignores the type errors that follow from that.
func (s *Source) Import(path string) (*types.Package, error) {
	var dir string
	switch {
	case s.packages[path] != nil:
		return s.packages[path], nil
	case strings.HasPrefix(path, internal):
		dir = filepath.Join(s.root, "internal", path[len(internal):])
	case path == "time" || path == "math":
		dir = filepath.Join(s.goroot, "src", path)
	default:
		return nil, errors.ErrUnsupported
	}
	listed, err := build.ImportDir(dir, 0)
	if err != nil {
		return nil, err
	}
	var files []*ast.File
	for _, name := range listed.GoFiles {
		file, err := parser.ParseFile(s.files, filepath.Join(dir, name), nil, parser.ParseComments|parser.SkipObjectResolution)
		if err != nil {
			return nil, err
		}
		for node := range ast.Preorder(file) {
			if field, ok := node.(*ast.Field); ok && field.Tag != nil {
				s.comments[field.Pos()] = field.Doc.Text() + field.Comment.Text()
			}
		}
		files = append(files, file)
	}
	config := types.Config{Importer: s, IgnoreFuncBodies: true, Error: func(error) {}}
	s.packages[path], _ = config.Check(path, s.files, files, nil)
	return s.packages[path], nil
}
