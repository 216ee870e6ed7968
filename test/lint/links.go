package lint

import (
	"io/fs"
	"path"
	"regexp"
	"strings"
)

var (
	// goFile matches the name of a Go file in backticks, with any part of its directory.
	goFile = regexp.MustCompile("`([A-Za-z0-9_/]+\\.go)`")
	// relativeLink matches the path and the anchor of a Markdown link that has no scheme.
	relativeLink = regexp.MustCompile(`\]\(([^):#\s]*)(?:#([^)\s]*))?\)`)
	heading      = regexp.MustCompile(`(?m)^#+ (.*)$`)
	notInAnchor  = regexp.MustCompile(`[^\pL\pN _-]`)
)

// checkLinks reports references from Markdown documents to files and headings that do not exist.
func checkLinks(t *tree) []Finding {
	var findings []Finding
	for name, text := range t.documents {
		for i, line := range strings.Split(text, "\n") {
			missing := func(what string) {
				findings = append(findings, Finding{Place: name, File: name, Line: i + 1, Text: what + " does not exist"})
			}
			for _, m := range goFile.FindAllStringSubmatch(line, -1) {
				if !t.hasGoFile(m[1]) {
					missing(m[1])
				}
			}
			for _, m := range relativeLink.FindAllStringSubmatch(line, -1) {
				target, anchor := name, m[2]
				if m[1] != "" {
					target = path.Join(path.Dir(name), m[1])
				}
				if _, err := fs.Stat(t.fsys, target); err != nil {
					missing(target)
				} else if anchor != "" && !hasHeading(t.documents[target], anchor) {
					missing(target + "#" + anchor)
				}
			}
		}
	}
	return findings
}

// hasGoFile reports whether the path of a Go file ends with the elements of suffix.
func (t *tree) hasGoFile(suffix string) bool {
	for _, p := range t.packages {
		for _, f := range p.files {
			if strings.HasSuffix("/"+f.name, "/"+suffix) {
				return true
			}
		}
	}
	return false
}

// hasHeading reports whether a document has a heading with the anchor, as GitHub derives it.
func hasHeading(document, anchor string) bool {
	for _, m := range heading.FindAllStringSubmatch(document, -1) {
		if strings.ReplaceAll(notInAnchor.ReplaceAllString(strings.ToLower(m[1]), ""), " ", "-") == anchor {
			return true
		}
	}
	return false
}
