package server

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/testutil/docgen"
)

func TestReferenceAPIs(t *testing.T) {
	var table strings.Builder
	table.WriteString("| Key | API | Versions |\n|---|---|---|\n")
	for _, a := range apis {
		fmt.Fprintf(&table, "| %d | %s | %d-%d |\n", a.key, a.key, a.min, a.max)
	}
	docgen.Check(t, "../../docs/reference/apis.md", "apis", table.String())
}

func TestDispatchTableMatchesWire(t *testing.T) {
	for key := range wire.KeyAdmin {
		oldest, newest := key.Versions()
		framed := oldest <= newest
		dispatched := slices.ContainsFunc(apis, func(a api) bool { return a.key == key })
		if framed != dispatched {
			t.Errorf("%s: row in wire/apis.go = %t, row in dispatchTable = %t; want both", key, framed, dispatched)
		}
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
