package main

import (
	"fmt"
	"os"
	"strings"
)

// The markers around the generated part of a document.
const (
	documentBegin = "<!-- written by go run ./test/conformance --all --write docs/reference/clients.md -->\n"
	documentEnd   = "<!-- end -->\n"
)

// writeBetween replaces the part of a document between the marker begin and documentEnd.
func writeBetween(path, begin, generated string) error {
	content, err := os.ReadFile(path)
	if err != nil {
		return fmt.Errorf("read the document: %w", err)
	}
	before, rest, begins := strings.Cut(string(content), begin)
	_, after, ends := strings.Cut(rest, documentEnd)
	if !begins || !ends {
		return fmt.Errorf("%s lacks the markers %q and %q", path, begin, documentEnd)
	}
	text := before + begin + generated + documentEnd + after
	if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
		return fmt.Errorf("write the document: %w", err)
	}
	return nil
}

// clientTable has a row for each client, which names the steps that it has failed or cannot run.
func clientTable(results []result) string {
	var t strings.Builder
	t.WriteString("| Client | Result | Not tested, because the client lacks it |\n|---|---|---|\n")
	for _, r := range results {
		var failed, lacks []string
		for i, err := range r.steps {
			if isFailure(err) {
				failed = append(failed, script[i].name)
			} else if err != nil {
				lacks = append(lacks, script[i].name)
			}
		}
		outcome := "passes"
		if len(failed) > 0 {
			outcome = "fails: " + strings.Join(failed, ", ")
		}
		fmt.Fprintf(&t, "| %s %s | %s | %s |\n", r.client, r.version, outcome, strings.Join(lacks, ", "))
	}
	return t.String()
}
