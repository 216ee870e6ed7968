//go:build integration

package module

import (
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	_ "github.com/oncemq/oncemq/oncemqtest"
	_ "github.com/oncemq/oncemq/producer"
)

// exampleHeader is what a reader adds to the manual's test to make it a file.
const exampleHeader = `package shop

import (
	"testing"

	"github.com/oncemq/oncemq/oncemqtest"
	"github.com/oncemq/oncemq/producer"
)

`

var (
	testBlock = regexp.MustCompile("(?s)```go\n(func Test.*?)```")
	testFunc  = regexp.MustCompile(`(?m)^func (Test\w*)\(`)
)

func TestManualAndUserCodeRunInAnotherModule(t *testing.T) {
	t.Parallel()
	dir := newShop(t)
	block := testBlock.FindStringSubmatch(readFile(t, root, "docs", "clients.md"))
	if block == nil || !testFunc.MatchString(block[1]) {
		t.Fatalf("Go test block of docs/clients.md = %q, want a test", block)
	}
	writeFile(t, exampleHeader+block[1], dir, "manual_test.go")
	tests := block[1] + readFile(t, dir, "shop_test.go")

	// With -trimpath, a replaced module is compiled all over again, but one in a workspace is not.
	source, err := filepath.Abs(root)
	if err != nil {
		t.Fatal(err)
	}
	runGo(t, dir, "work", "init", ".", source)

	// A workspace reads the go.mod file of every requirement, but building this test has downloaded
	// only those that it imports. Listing the graph downloads the rest.
	if output, err := exec.CommandContext(t.Context(), "go", "mod", "graph").CombinedOutput(); err != nil {
		t.Fatalf("go mod graph: %v\n%s", err, output)
	}

	output := runGo(t, dir, "test", "-count=1", "-v", "-vet=off", "-timeout=5m", ".")
	for _, match := range testFunc.FindAllStringSubmatch(tests, -1) {
		if !strings.Contains(output, "--- PASS: "+match[1]+" ") {
			t.Errorf("%s did not pass:\n%s", match[1], output)
		}
	}
}
