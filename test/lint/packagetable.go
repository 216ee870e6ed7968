package lint

import (
	"regexp"
	"strings"
)

const (
	architecturePage = "ARCHITECTURE.md"
	clusterHeading   = "## The packages of cluster"
	clusterDir       = "internal/cluster/"
)

// packageRow matches a table row whose second column is a name in backticks.
var packageRow = regexp.MustCompile("^\\|[^|]*\\| `([^`]+)` \\|")

// checkPackageTable reports the packages of cluster that the table in ARCHITECTURE.md lacks, and
// the rows that name no package.
func checkPackageTable(t *tree) []Finding {
	page, exists := t.texts[architecturePage]
	if !exists {
		return nil // the rule "links" reports the references to it
	}

	var findings []Finding
	report := func(line int, text string) {
		findings = append(findings, Finding{Place: architecturePage, File: architecturePage, Line: line, Text: text})
	}

	unlisted := map[string]bool{}
	for _, p := range t.packages {
		if name, inCluster := strings.CutPrefix(p.dir, clusterDir); inCluster {
			unlisted[name] = true
		}
	}

	inSection := false
	for i, line := range strings.Split(page, "\n") {
		if strings.HasPrefix(line, "## ") {
			inSection = line == clusterHeading
		}

		if row := packageRow.FindStringSubmatch(line); inSection && row != nil {
			if !unlisted[row[1]] {
				report(i+1, clusterDir+row[1]+" does not exist, or has an earlier row")
			}
			delete(unlisted, row[1])
		}
	}

	for name := range unlisted {
		report(1, clusterDir+name+" is missing from the table of packages")
	}
	return findings
}
