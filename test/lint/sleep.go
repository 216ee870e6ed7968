package lint

import "go/ast"

// checkSleep reports time.Sleep in tests and test support, except inside a call of synctest.Test.
func checkSleep(t *tree) []Finding {
	var findings []Finding
	for _, p := range t.packages {
		for _, f := range p.files {
			if !f.test && !p.under(testDirs) {
				continue
			}
			ast.Inspect(f.syntax, func(n ast.Node) bool {
				call, ok := n.(*ast.CallExpr)
				if ok && calledName(call) == "time.Sleep" {
					findings = append(findings, t.finding(f, call.Pos(),
						"time.Sleep in a test: wait for a condition, or use testing/synctest"))
				}
				return !ok || calledName(call) != "synctest.Test"
			})
		}
	}
	return findings
}
