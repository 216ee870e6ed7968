package module

import (
	"flag"
	"fmt"
	"go/importer"
	"go/token"
	"go/types"
	"io"
	"os"
	"slices"
	"strings"
	"testing"
)

var update = flag.Bool("update", false, "add new declarations to testdata/api.txt; never removes one")

// The public API can grow, but a line of testdata/api.txt never changes.
func TestPublicAPIIsUnchanged(t *testing.T) {
	t.Parallel()
	pinned := strings.FieldsFunc(readFile(t, "testdata", "api.txt"), func(r rune) bool { return r == '\n' })
	current := slices.Concat(describePackage(t, "oncemqtest"), describePackage(t, "producer"))
	for _, line := range pinned {
		if !slices.Contains(current, line) {
			t.Errorf("removed or changed, which breaks users: %s", line)
		}
	}
	added := slices.DeleteFunc(current, func(line string) bool { return slices.Contains(pinned, line) })
	if *update {
		writeFile(t, strings.Join(slices.Sorted(slices.Values(append(pinned, added...))), "\n")+"\n", "testdata", "api.txt")
		return
	}
	for _, line := range added {
		t.Errorf("new, and permanent once released; add it with `go test ./test/module -update`: %s", line)
	}
}

// describePackage returns one line for each exported name, field and method of a public package.
func describePackage(t *testing.T, name string) (lines []string) {
	t.Helper()
	path := modulePath + "/" + name
	exportData := strings.TrimSpace(runGo(t, root, "list", "-export", "-f", "{{.Export}}", path))
	open := func(string) (io.ReadCloser, error) { return os.Open(exportData) }
	pkg, err := importer.ForCompiler(token.NewFileSet(), "gc", open).Import(path)
	if err != nil {
		t.Fatal(err)
	}
	add := func(format string, args ...any) { lines = append(lines, name+"."+fmt.Sprintf(format, args...)) }
	format := func(typ types.Type) string {
		return types.TypeString(withoutParameterNames(typ), types.RelativeTo(pkg))
	}
	for _, id := range pkg.Scope().Names() {
		if !token.IsExported(id) {
			continue
		}
		switch object := pkg.Scope().Lookup(id).(type) {
		case *types.Const:
			add("%s const %s = %v", id, format(object.Type()), object.Val())
		case *types.Var:
			add("%s var %s", id, format(object.Type()))
		case *types.Func:
			add("%s %s", id, format(object.Type()))
		case *types.TypeName:
			for _, line := range describeType(object.Type(), format) {
				add("%s%s", id, line)
			}
		}
	}
	return lines
}

// describeType returns the lines of a named type, each without the type's name at its start.
func describeType(typ types.Type, format func(types.Type) string) (lines []string) {
	if fields, ok := typ.Underlying().(*types.Struct); ok {
		lines = append(lines, " type struct")
		for field := range fields.Fields() {
			if field.Exported() {
				lines = append(lines, fmt.Sprintf(".%s field %s", field.Name(), format(field.Type())))
			}
		}
	} else {
		lines = append(lines, " type "+format(typ.Underlying()))
	}
	if types.Comparable(typ) {
		lines = append(lines, " is comparable")
	}
	for selection := range types.NewMethodSet(types.NewPointer(typ)).Methods() {
		if method := selection.Obj().(*types.Func); method.Exported() {
			lines = append(lines, fmt.Sprintf(".%s method of %s %s", method.Name(), format(method.Signature().Recv().Type()), format(method.Type())))
		}
	}
	return lines
}

// withoutParameterNames returns typ without the names in a signature, which callers do not depend on.
func withoutParameterNames(typ types.Type) types.Type {
	signature, ok := typ.(*types.Signature)
	if !ok || signature.TypeParams() != nil {
		return typ
	}
	unnamed := func(tuple *types.Tuple) *types.Tuple {
		var vars []*types.Var
		for v := range tuple.Variables() {
			vars = append(vars, types.NewParam(token.NoPos, nil, "", withoutParameterNames(v.Type())))
		}
		return types.NewTuple(vars...)
	}
	return types.NewSignatureType(nil, nil, nil, unnamed(signature.Params()), unnamed(signature.Results()), signature.Variadic())
}
