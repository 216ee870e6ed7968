package lint

import (
	"regexp"
	"slices"
)

// firstInvariant matches the start of a numbered list: "1." or "(L1)".
var firstInvariant = regexp.MustCompile(`(?m)^\s*(1\.|\([A-Z]1\))\s`)

// checkInvariants reports core packages whose package comment numbers no invariants.
func checkInvariants(t *tree) []Finding {
	var findings []Finding
	for _, p := range t.packages {
		numbered := func(f *file) bool { return firstInvariant.MatchString(f.syntax.Doc.Text()) }
		if p.core() && !slices.ContainsFunc(p.files, numbered) {
			findings = append(findings, Finding{Place: p.dir, File: p.dir, Line: 1,
				Text: "the package comment numbers no invariants"})
		}
	}
	return findings
}
