package main

import (
	"errors"
	"fmt"
	"os"
	"strings"
)

// The markers around the generated part of a document.
const (
	documentBegin = "<!-- written by go run ./test/conformance --all --write docs/clients.md -->\n"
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

func tables(results []result) string {
	var t strings.Builder
	t.WriteString("| client |")
	for _, s := range script {
		fmt.Fprintf(&t, " %s |", s.name)
	}
	fmt.Fprintf(&t, "\n|%s\n", strings.Repeat("---|", 1+len(script)))
	for _, r := range results {
		fmt.Fprintf(&t, "| %s %s |", r.client, r.version)
		for _, err := range r.steps {
			word := "yes"
			if errors.Is(err, errUnsupported) {
				word = "–"
			} else if err != nil {
				word = "no"
			}
			fmt.Fprintf(&t, " %s |", word)
		}
		t.WriteString("\n")
	}
	t.WriteString("\n")
	for _, r := range results {
		for i, err := range r.steps {
			if err != nil && err != errUnsupported { // the error has details
				fmt.Fprintf(&t, "- %s, %s: %v\n", r.client, script[i].name, err)
			}
		}
	}
	t.WriteString("\nThe error that a producer with a `transactional.id` gets, and its latency:\n\n| client | latency | error |\n|---|---|---|\n")
	for _, r := range results {
		if r.txnError != "" {
			fmt.Fprintf(&t, "| %s | %d ms | %s |\n", r.client, r.txnLatency.Milliseconds(), r.txnError)
		}
	}
	return t.String()
}
