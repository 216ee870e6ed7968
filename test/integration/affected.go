package main

import (
	"go/ast"
	"go/parser"
	"go/token"
	"path"
	"path/filepath"
	"regexp"
	"slices"
)

// sizePackage is the package whose results depend on the tag.
const sizePackage = "testsize"

func isSizePackage(importPath string) bool { return path.Base(importPath) == sizePackage }

// testName matches the names of the functions that `go test -run` selects.
var testName = regexp.MustCompile(`^(Test|Fuzz|Example)([^a-z]|$)`)

// declaration is a top-level declaration of a test file.
type declaration struct {
	names []string
	// uses has every identifier in the declaration.
	uses map[string]bool
	// tagged is set if the file is built only with the tag.
	tagged bool
	isTest bool
}

// affectedTests returns the sorted names of the package's tests that are new with the tag, or that
// can reach testsize.
//
// It follows identifiers by name alone. If a test calls newCluster, which reads a variable that
// testsize.Pick initializes, then the variable, newCluster and the test are affected in turn. Two
// things with the same name are taken for one, which can only add tests.
func affectedTests(p *goPackage) (tests []string, err error) {
	declarations, err := parseTestFiles(p)
	if err != nil {
		return nil, err
	}

	affected := map[string]bool{sizePackage: true}
	for count := 0; count != len(affected); {
		count = len(affected)
		for _, d := range declarations {
			if !d.tagged && usesAny(d, affected) {
				for _, name := range d.names {
					affected[name] = true
				}
			}
		}
	}

	// These two run before every test, and may change what it does.
	all := affected["init"] || affected["TestMain"] || slices.ContainsFunc(declarations, func(d declaration) bool {
		return d.tagged && (slices.Contains(d.names, "init") || slices.Contains(d.names, "TestMain"))
	})
	for _, d := range declarations {
		if d.isTest && (all || d.tagged || affected[d.names[0]]) {
			tests = append(tests, d.names[0])
		}
	}
	slices.Sort(tests)
	return tests, nil
}

func usesAny(d declaration, names map[string]bool) bool {
	for name := range names {
		if d.uses[name] {
			return true
		}
	}
	return false
}

func parseTestFiles(p *goPackage) (declarations []declaration, err error) {
	for _, name := range p.testFiles() {
		file, err := parser.ParseFile(token.NewFileSet(), filepath.Join(p.Dir, name), nil, parser.SkipObjectResolution)
		if err != nil {
			return nil, err
		}

		for _, node := range file.Decls {
			d := describe(node)
			d.tagged = !slices.Contains(p.untagged, name)
			declarations = append(declarations, d)
		}
	}
	return declarations, nil
}

func describe(node ast.Decl) declaration {
	d := declaration{uses: make(map[string]bool)}
	for child := range ast.Preorder(node) {
		if identifier, ok := child.(*ast.Ident); ok {
			d.uses[identifier.Name] = true
		}
	}

	switch node := node.(type) {
	case *ast.FuncDecl:
		name := node.Name.Name
		d.names = []string{name}
		d.isTest = node.Recv == nil && name != "TestMain" && testName.MatchString(name)

		// A method can be called through an interface, without its name appearing in a test file.
		if node.Recv != nil {
			d.names = append(d.names, identifiers(node.Recv.List[0].Type)...)
		}
	case *ast.GenDecl:
		for _, spec := range node.Specs {
			if values, ok := spec.(*ast.ValueSpec); ok {
				for _, name := range values.Names {
					d.names = append(d.names, name.Name)
				}
			}
		}
	}
	return d
}

func identifiers(node ast.Node) (names []string) {
	for child := range ast.Preorder(node) {
		if identifier, ok := child.(*ast.Ident); ok {
			names = append(names, identifier.Name)
		}
	}
	return names
}
