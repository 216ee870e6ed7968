// Package escapetest checks that commands escape the text that brokers and other clients choose.
package escapetest

import (
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/base/escape"
)

// Hostile has each kind of character that a terminal or a line-based reader would act on.
const Hostile = "\x1b[2J\t\r\x7f\u009b\xff\u202e\nforged"

// CheckEscaped fails the test unless text has Hostile in its escaped form, and only printable
// lines.
func CheckEscaped(t *testing.T, name, text string) {
	t.Helper()
	if !strings.Contains(text, `\nforged`) {
		t.Errorf("%s: got %q, want the escaped text", name, text)
	}
	for line := range strings.SplitSeq(text, "\n") {
		if escape.Text(line) != line || strings.HasPrefix(line, "forged") {
			t.Errorf("%s: unescaped line %q", name, line)
		}
	}
}
