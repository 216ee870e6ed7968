package lint

import "go/ast"

// checkConditions reports if and switch statements that start with a call, or with an assignment to
// a field or element. Readers take the line for a test, and miss the change that it makes.
func checkConditions(t *tree) []Finding {
	var findings []Finding
	for _, p := range t.packages {
		for _, f := range p.files {
			if f.test || p.under([]string{"test", "internal/testutil"}) {
				continue
			}
			for n := range ast.Preorder(f.syntax) {
				var first ast.Stmt
				switch n := n.(type) {
				case *ast.IfStmt:
					first = n.Init
				case *ast.SwitchStmt:
					first = n.Init
				}
				if first != nil && hidesChange(first) {
					findings = append(findings, t.finding(f, first.Pos(), "move the statement before the condition to a line of its own"))
				}
			}
		}
	}
	return findings
}

// hidesChange accepts assignments to variables, and Go's idioms with err and ok.
func hidesChange(s ast.Stmt) (hides bool) {
	assignment, ok := s.(*ast.AssignStmt)
	if !ok {
		return true
	}
	for _, target := range assignment.Lhs {
		switch variable, ok := target.(*ast.Ident); {
		case !ok:
			hides = true
		case variable.Name == "err" || variable.Name == "ok":
			return false
		}
	}
	return hides
}
