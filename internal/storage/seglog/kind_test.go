package seglog

import (
	"os"
	"strconv"
	"strings"
	"testing"
)

func TestFormatsListEveryKindOfFrame(t *testing.T) {
	text, err := os.ReadFile("../../../docs/design/formats.md")
	if err != nil {
		t.Fatal(err)
	}
	_, table, _ := strings.Cut(string(text), "| Kind | Meaning | Payload |\n")
	table, _, _ = strings.Cut(table, "\n\n")
	documented := map[string]bool{}
	for row := range strings.Lines(table) {
		for number := range strings.SplitSeq(strings.Split(row, "|")[1], ",") {
			documented[strings.TrimSpace(number)] = true
		}
	}
	for k := range len(kinds) {
		inDocs, inCode := documented[strconv.Itoa(k)], Kind(k).isEntry() || Kind(k) == kindHeader
		if inDocs != inCode {
			t.Errorf("kind %d: has a row in docs/design/formats.md = %t, in kinds = %t", k, inDocs, inCode)
		}
	}
}
