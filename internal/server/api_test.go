package server

import (
	"cmp"
	"flag"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/wire"
)

var update = flag.Bool("update", false, "rewrite the API table in docs/compatibility.md")

// The API table in docs/compatibility.md is generated, except for its notes, which are kept by key.
func TestCompatibilityDocument(t *testing.T) {
	const path, header = "../../docs/compatibility.md", "| Key | API | Versions | Notes |\n|---|---|---|---|\n"
	document, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	before, rest, _ := strings.Cut(string(document), header)
	table, after, found := strings.Cut(rest, "\n\n")
	if !found {
		t.Fatalf("%s has no table with the header\n%s", path, header)
	}
	notes := map[string]string{}
	for _, row := range regexp.MustCompile(`(?m)^\| (\d+) \|.*?\|.*?\|(.*)\|$`).FindAllStringSubmatch(table, -1) {
		notes[row[1]] = row[2]
	}
	var rows []string
	for _, a := range apis {
		key := strconv.Itoa(int(a.key))
		rows = append(rows, fmt.Sprintf("| %s | %s | %d-%d |%s|", key, a.key, a.min, a.max, cmp.Or(notes[key], " ")))
	}
	want := strings.Join(rows, "\n")
	if *update {
		if err := os.WriteFile(path, []byte(before+header+want+"\n\n"+after), 0o644); err != nil {
			t.Fatal(err)
		}
	} else if table != want {
		t.Errorf("the API table in docs/compatibility.md is out of date: run go test ./internal/server -run %s -update", t.Name())
	}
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
