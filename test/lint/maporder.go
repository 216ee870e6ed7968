package lint

import (
	"go/ast"
	"go/types"
	"path"
	"strings"
)

// checkMapOrder reports iteration over a map in the core, unless the result is sorted at once.
func checkMapOrder(t *tree) []Finding {
	const advice = ": range over slices.Sorted(maps.Keys(m)), or give the reason in allow.go"
	var findings []Finding
	c := &typeChecker{tree: t, checked: map[string]*types.Package{}}
	c.info.Types = map[ast.Expr]types.TypeAndValue{}
	for f := range t.coreFiles() {
		c.check(f.pkg)
		sorted := map[ast.Node]bool{}
		ast.Inspect(f.syntax, func(n ast.Node) bool {
			switch n := n.(type) {
			case *ast.RangeStmt:
				if isMap(c.info.TypeOf(n.X)) {
					findings = append(findings, t.finding(f, n.Pos(), "loop over a map"+advice))
				}
			case *ast.CallExpr:
				switch name := calledName(n); {
				case strings.HasPrefix(name, "slices.Sorted") && len(n.Args) > 0:
					sorted[n.Args[0]] = true
				case (name == "maps.Keys" || name == "maps.Values" || name == "maps.All") && !sorted[n]:
					findings = append(findings, t.finding(f, n.Pos(), "unsorted "+name+advice))
				}
			}
			return true
		})
	}
	return findings
}

func isMap(t types.Type) bool {
	if t == nil {
		return false
	}
	_, ok := t.Underlying().(*types.Map)
	return ok
}

// typeChecker infers types from this module's sources alone, so that nothing has to be compiled.
// Other packages are treated as empty, and the resulting errors are ignored.
type typeChecker struct {
	tree    *tree
	checked map[string]*types.Package
	info    types.Info
}

// Import implements types.Importer.
func (c *typeChecker) Import(name string) (*types.Package, error) {
	for _, p := range c.tree.packages {
		if module+"/"+p.dir == name {
			return c.check(p), nil
		}
	}
	empty := types.NewPackage(name, path.Base(name))
	empty.MarkComplete()
	return empty, nil
}

// check adds the types of a package, without its tests, to c.info.
func (c *typeChecker) check(p *pkg) *types.Package {
	if checked, ok := c.checked[p.dir]; ok {
		return checked
	}
	var files []*ast.File
	for _, f := range p.files {
		if !f.test {
			files = append(files, f.syntax)
		}
	}
	// The placeholder ends the recursion of an import cycle.
	c.checked[p.dir] = types.NewPackage(module+"/"+p.dir, path.Base(p.dir))
	config := types.Config{Importer: c, Error: func(error) {}}
	c.checked[p.dir], _ = config.Check(module+"/"+p.dir, c.tree.fset, files, &c.info)
	return c.checked[p.dir]
}
