package command

import (
	"strings"
	"testing"
)

// Corrupt files and stray directories can put any bytes into a report.
func TestReportsAreEscaped(t *testing.T) {
	const text, escaped = "\x1b[2J\xff\u202e\n", `\x1b[2J\xff\u202e\n`
	texts := []string{text}
	report := checkReport{Corruption: texts, Notes: texts, Partitions: []partitionReport{
		{Topic: text, Directory: text, WhyNot: text, Advice: text, Unfinished: texts, Notes: texts},
		{Corruption: []corruption{{File: text, Detail: text}}},
	}}
	if got := report.String(); strings.Count(got, escaped) != 10 {
		t.Errorf("check-data printed %q, want 10 times %s", got, escaped)
	}
	loss := acceptedLoss{Topic: text, Groups: []affectedGroup{{Group: text, Clamped: true}}}
	if got := loss.preview() + loss.String(); strings.Count(got, "\n") != 3 || strings.Contains(got, "\x1b") {
		t.Errorf("accept-loss printed %q, want three escaped lines", got)
	}
}
