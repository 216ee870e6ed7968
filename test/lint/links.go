package lint

import (
	"cmp"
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
	// docsPage matches the path and the anchor of a page in a message, a comment or a URL.
	docsPage    = regexp.MustCompile(`(docs/[\w/-]+\.md)(?:#([\w-]+))?`)
	codeBlock   = regexp.MustCompile("(?s)```.*?```")
	heading     = regexp.MustCompile(`(?m)^#+ (.*)$`)
	notInAnchor = regexp.MustCompile(`[^\pL\pN _-]`)
)

// checkLinks reports references to files and headings that do not exist: any in a Markdown
// document, and those to the docs in other files.
func checkLinks(t *tree) []Finding {
	var findings []Finding
	for name, text := range t.texts {
		for i, line := range strings.Split(text, "\n") {
			for _, what := range t.brokenReferences(name, line) {
				findings = append(findings, Finding{Place: name, File: name, Line: i + 1, Text: what + " does not exist"})
			}
		}
	}
	return findings
}

// brokenReferences returns the missing targets of a line of the named file.
func (t *tree) brokenReferences(name, line string) []string {
	var broken []string
	follow := func(target, anchor string) {
		if _, err := fs.Stat(t.fsys, target); err != nil {
			broken = append(broken, target)
		} else if anchor != "" && !hasAnchor(t.texts[target], anchor) {
			broken = append(broken, target+"#"+anchor)
		}
	}
	if path.Ext(name) == ".md" {
		for _, m := range goFile.FindAllStringSubmatch(line, -1) {
			if !t.hasGoFile(m[1]) {
				broken = append(broken, m[1])
			}
		}
		for _, m := range relativeLink.FindAllStringSubmatch(line, -1) {
			follow(path.Join(path.Dir(name), cmp.Or(m[1], path.Base(name))), m[2])
		}
		line = relativeLink.ReplaceAllString(line, "")
	}
	for _, m := range docsPage.FindAllStringSubmatch(line, -1) {
		follow(m[1], m[2])
	}
	return broken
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

// hasAnchor reports whether a document has a heading from which GitHub derives the anchor.
func hasAnchor(document, anchor string) bool {
	for _, m := range heading.FindAllStringSubmatch(codeBlock.ReplaceAllString(document, ""), -1) {
		if strings.ReplaceAll(notInAnchor.ReplaceAllString(strings.ToLower(m[1]), ""), " ", "-") == anchor {
			return true
		}
	}
	return false
}
