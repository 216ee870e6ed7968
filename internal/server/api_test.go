package server

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/wire"
)

// The API table in docs/compatibility.md must match the dispatch table.
func TestCompatibilityDocument(t *testing.T) {
	document, err := os.ReadFile("../../docs/compatibility.md")
	if err != nil {
		t.Fatal(err)
	}
	var written, served []string
	for _, row := range regexp.MustCompile(`(?m)^\| (\d+) \| (\w+) \| (\d+-\d+) \|`).FindAllSubmatch(document, -1) {
		written = append(written, fmt.Sprintf("%s %s %s", row[1], row[2], row[3]))
	}
	for _, a := range apis {
		served = append(served, fmt.Sprintf("%d %s %d-%d", a.key, a.key, a.min, a.max))
	}
	if !slices.Equal(written, served) {
		t.Errorf("docs/compatibility.md lists\n%q, want\n%q", written, served)
	}
}

func TestDispatchTable(t *testing.T) {
	for i, a := range apis {
		if i > 0 && a.key <= apis[i-1].key || a.min > a.max {
			t.Errorf("dispatch table row for %s is out of order or has min > max", a.key)
		}
		if err := (wire.Prefix{Key: a.key}).CheckFrame(100); err != nil {
			t.Error(err)
		}
		if max := kmsg.RequestForKey(int16(a.key)).MaxVersion(); a.max > max {
			t.Errorf("%s: max version = %d, want at most kmsg's %d", a.key, a.max, max)
		}
		if (a.handle == nil) != (a.key == wire.KeyProduce) {
			t.Errorf("%s: want a nil handler for Produce and only for Produce", a.key)
		}
	}
}

func TestRowWithoutARuleIsAnError(t *testing.T) {
	for _, r := range []rule{{}, {Changes: true}, {Open: true, Custom: true}} {
		if checkRules([]api{{key: wire.KeyMetadata, rule: r}}) == nil {
			t.Errorf("rule %+v is accepted", r)
		}
	}
}
