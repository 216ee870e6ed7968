package module

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/testcache"
)

const (
	modulePath = "github.com/oncemq/oncemq"
	root       = "../.."
)

func readFile(t *testing.T, path ...string) string {
	t.Helper()
	content, err := os.ReadFile(filepath.Join(path...))
	if err != nil {
		t.Fatal(err)
	}
	return string(content)
}

func writeFile(t *testing.T, content string, path ...string) {
	t.Helper()
	if err := os.WriteFile(filepath.Join(path...), []byte(content), 0o644); err != nil {
		t.Fatal(err)
	}
}

// newShop returns the directory of a module that holds testdata/shop and requires this module. It
// gets this module's other requirements too, because `go mod tidy` would need the network.
func newShop(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	if err := os.CopyFS(dir, os.DirFS(filepath.Join("testdata", "shop"))); err != nil {
		t.Fatal(err)
	}
	source, err := filepath.Abs(root)
	if err != nil {
		t.Fatal(err)
	}
	goMod := strings.Replace(readFile(t, root, "go.mod"), "module "+modulePath, "module example.com/shop", 1)
	writeFile(t, fmt.Sprintf("%s\nrequire %s v0.0.0\n\nreplace %[2]s => %q\n", goMod, modulePath, source), dir, "go.mod")
	writeFile(t, readFile(t, root, "go.sum"), dir, "go.sum")
	return dir
}

// dependOnPublicCode tells the test cache what the go commands of these tests read.
var dependOnPublicCode = sync.OnceValue(func() error {
	return testcache.DependOn(context.Background(), modulePath+"/producer", modulePath+"/oncemqtest", modulePath+"/cmd/oncemq")
})

// runGo runs the go command in dir, without the network, and returns its standard output.
func runGo(t *testing.T, dir string, args ...string) string {
	t.Helper()
	if err := dependOnPublicCode(); err != nil {
		t.Fatal(err)
	}

	cmd := exec.CommandContext(t.Context(), "go", args...)
	var stderr bytes.Buffer
	cmd.Dir, cmd.Stderr = dir, &stderr
	cmd.Env = append(cmd.Environ(), "GOPROXY=off", "GOWORK=auto")
	stdout, err := cmd.Output()
	if err != nil {
		t.Fatalf("go %s: %v\n%s%s", strings.Join(args, " "), err, stdout, &stderr)
	}
	return string(stdout)
}

func TestProducerLinksNothingOfTheBroker(t *testing.T) {
	t.Parallel()
	linked := strings.Fields(runGo(t, newShop(t), "list", "-deps", "-f", "{{if not .Standard}}{{.ImportPath}}{{end}}", "."))
	if !slices.Contains(linked, modulePath+"/producer") {
		t.Fatalf("packages = %q, want the producer among them", linked)
	}
	allowed := []string{
		"example.com/shop", modulePath + "/producer", modulePath + "/internal/base/", modulePath + "/internal/kafka/",
		"github.com/twmb/franz-go/", "github.com/klauspost/compress", "github.com/pierrec/lz4/",
		"software.sslmate.com/src/go-pkcs12", "github.com/pavlo-v-chernykh/keystore-go/", "golang.org/x/crypto/",
		"golang.org/x/text/", // decodes password and certificate files
	}
	for _, path := range linked {
		if !slices.ContainsFunc(allowed, func(prefix string) bool { return strings.HasPrefix(path, prefix) }) {
			t.Errorf("a program that imports only the producer links %s", path)
		}
	}
}

// Like `go install ...@VERSION`, another module ignores the godebug line of this module's go.mod.
func TestCommandAcceptsNegativeSerialNumbersInAnyBuild(t *testing.T) {
	t.Parallel()
	dir := newShop(t)
	runGo(t, dir, "mod", "edit", "-dropgodebug=x509negativeserial")
	got := runGo(t, dir, "list", "-f", "{{.DefaultGODEBUG}}", modulePath+"/cmd/oncemq")
	if !strings.Contains(got, "x509negativeserial=1") {
		t.Errorf("default GODEBUG = %q, want x509negativeserial=1", got)
	}
}
