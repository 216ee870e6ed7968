package leadercall

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
)

func TestEachKindHasItsOwnDocumentedNotification(t *testing.T) {
	page, err := os.ReadFile("../../../docs/design/formats.md")
	if err != nil {
		t.Fatal(err)
	}
	_, table, _ := strings.Cut(string(page), "| Notification |")
	table, _, _ = strings.Cut(table, "\n\n")

	for kind, heading := range kinds {
		rows := regexp.MustCompile(fmt.Sprintf(`(?m)^\| %d \|.*`, kind)).FindAllString(table, -1)
		link := "(#" + strings.ToLower(strings.ReplaceAll(heading, " ", "-")) + ")"
		if len(rows) != 1 || !strings.Contains(rows[0], link) {
			t.Errorf("notification %d has the rows %q in formats.md, want one with the link %s", kind, rows, link)
		}
		if !strings.Contains(string(page), "\n### "+heading+"\n") {
			t.Errorf("formats.md has no section %q", heading)
		}
	}
}
