package lint

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"iter"
	"path"
	"slices"
	"strings"
)

const module = "github.com/oncemq/oncemq"

// skippedDirs hold no sources of this project. Hidden directories are skipped too.
var skippedDirs = []string{"oncemq-data", "node_modules", "testdata", "third_party", "dist"}

// textExtensions are those of the files that may refer to the docs.
var textExtensions = []string{".go", ".md", ".js", ".html", ".json", ".yaml", ".toml", ".txt", ".service"}

// tree is the parsed repository.
type tree struct {
	fsys     fs.FS
	fset     *token.FileSet
	packages []*pkg
	texts    map[string]string // the contents of the text files, by path
}

// pkg is the Go files of one directory.
type pkg struct {
	dir   string // relative to the module root
	files []*file
}

type file struct {
	pkg    *pkg
	name   string // relative to the module root
	syntax *ast.File
	test   bool
}

func load(fsys fs.FS) (*tree, error) {
	t := &tree{fsys: fsys, fset: token.NewFileSet(), texts: map[string]string{}}
	err := fs.WalkDir(fsys, ".", func(name string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil || name == ".":
			return err
		case entry.IsDir() && (entry.Name()[0] == '.' || slices.Contains(skippedDirs, entry.Name())):
			return fs.SkipDir
		case name == "Makefile" || slices.Contains(textExtensions, path.Ext(name)):
			return t.read(name)
		}
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("read the sources: %w", err)
	}
	return t, nil
}

func (t *tree) read(name string) error {
	content, err := fs.ReadFile(t.fsys, name)
	if err != nil {
		return err
	}
	t.texts[name] = string(content)
	if path.Ext(name) != ".go" {
		return nil
	}
	syntax, err := parser.ParseFile(t.fset, name, content, parser.ParseComments|parser.SkipObjectResolution)
	if err != nil {
		return err
	}
	i := slices.IndexFunc(t.packages, func(p *pkg) bool { return p.dir == path.Dir(name) })
	if i < 0 {
		i, t.packages = len(t.packages), append(t.packages, &pkg{dir: path.Dir(name)})
	}
	p := t.packages[i]
	p.files = append(p.files, &file{pkg: p, name: name, syntax: syntax, test: strings.HasSuffix(name, "_test.go")})
	return nil
}

// coreFiles yields the files of the core packages, without their tests.
func (t *tree) coreFiles() iter.Seq[*file] {
	return func(yield func(*file) bool) {
		for _, p := range t.packages {
			for _, f := range p.files {
				if p.core() && !f.test && !yield(f) {
					return
				}
			}
		}
	}
}

// finding returns a finding whose Place is the file and the enclosing function, if any.
func (t *tree) finding(f *file, at token.Pos, text string) Finding {
	place := f.name
	for _, d := range f.syntax.Decls {
		if fn, ok := d.(*ast.FuncDecl); ok && fn.Pos() <= at && at < fn.End() {
			place += ":" + fn.Name.Name
		}
	}
	return Finding{Place: place, File: f.name, Line: t.fset.Position(at).Line, Text: text}
}

// calledName returns "pkg.Func" for a call of that form, and "" otherwise.
func calledName(call *ast.CallExpr) string {
	if s, ok := call.Fun.(*ast.SelectorExpr); ok {
		if x, ok := s.X.(*ast.Ident); ok {
			return x.Name + "." + s.Sel.Name
		}
	}
	return ""
}
