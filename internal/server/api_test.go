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

// TestCompatibilityDocument: the table of APIs in docs/compatibility.md is the dispatch table.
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
		t.Errorf("docs/compatibility.md has\n%q, and served is\n%q", written, served)
	}
}

func TestDispatchTable(t *testing.T) {
	for i, a := range apis {
		if i > 0 && a.key <= apis[i-1].key || a.min > a.max {
			t.Errorf("row of %s is out of order", a.key)
		}
		if err := (wire.Prefix{Key: a.key}).CheckFrame(100); err != nil {
			t.Error(err)
		}
		if max := kmsg.RequestForKey(int16(a.key)).MaxVersion(); a.max > max {
			t.Errorf("%s: version %d is served, kmsg knows %d", a.key, a.max, max)
		}
		if (a.handle == nil) != (a.key == wire.KeyProduce) {
			t.Errorf("%s: handler", a.key)
		}
	}
}
