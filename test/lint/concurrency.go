package lint

import (
	"go/ast"
	"go/token"
)

// checkConcurrency reports goroutines and locks in the core, where one goroutine owns each state.
func checkConcurrency(t *tree) []Finding {
	var findings []Finding
	for f := range t.coreFiles() {
		report := func(at token.Pos, text string) {
			finding := t.finding(f, at, text+" in the core: move it to a shell, or give the reason in allow.go")
			finding.Place = f.name
			findings = append(findings, finding)
		}
		ast.Inspect(f.syntax, func(n ast.Node) bool {
			switch n := n.(type) {
			case *ast.ImportSpec:
				if n.Path.Value == `"sync"` || n.Path.Value == `"sync/atomic"` {
					report(n.Pos(), "import of "+n.Path.Value)
				}
			case *ast.GoStmt:
				report(n.Pos(), "go statement")
			}
			return true
		})
	}
	return findings
}
