//go:build soak

package testcache

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// copyModule returns a directory with the module's tracked files.
func copyModule(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()

	// Go caches no result that depends on a file from the last two seconds.
	const script = `set -eo pipefail; git ls-files -z | tar -c --null -T - | tar -x -C "$1"
		find "$1" -exec touch -t 202001010000 {} +`
	cmd := exec.CommandContext(t.Context(), "bash", "-c", script, "copy", dir)
	cmd.Dir = "../../.."
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("copy the module: %v\n%s", err, out)
	}
	return dir
}

// Each case adds a file that makes the broker exit at its start. No package that the end-to-end
// test imports is changed by that, so only DependOn can tell Go to run the test again.
func TestChangeOfTheBrokerEndsCachedResult(t *testing.T) {
	const (
		endToEndTest = "^TestFranzRoundTrip$"
		exitAtStart  = `
			import ("os"; "path/filepath")
			func init() { if filepath.Base(os.Args[0]) == "oncemq" { println("broken broker"); os.Exit(3) } }`
	)
	module := copyModule(t)
	runTest := func() string {
		cmd := exec.CommandContext(t.Context(), "go", "test", "-vet=off", "-run", endToEndTest, "./test/e2e")
		cmd.Dir = module
		out, _ := cmd.CombinedOutput() // the output has the result
		return string(out)
	}

	if out := runTest(); !strings.HasPrefix(out, "ok") || strings.Contains(out, "no tests to run") {
		t.Fatalf("the first run printed:\n%s", out)
	}

	for dir, pkg := range map[string]string{"cmd/oncemq": "main", "internal/cli/serve": "serve", "producer": "producer"} {
		if out := runTest(); !strings.Contains(out, "(cached)") {
			t.Fatalf("without a change, the test ran again:\n%s", out)
		}

		file := filepath.Join(module, dir, "broken.go")
		if err := os.WriteFile(file, []byte("package "+pkg+exitAtStart), 0o644); err != nil {
			t.Fatal(err)
		}
		if out := runTest(); !strings.Contains(out, "broken broker") {
			t.Errorf("after a change to %s, the test printed:\n%s", dir, out)
		}

		if err := os.Remove(file); err != nil {
			t.Fatal(err)
		}
		copied := time.Date(2020, 1, 1, 0, 0, 0, 0, time.Local)
		if err := os.Chtimes(filepath.Dir(file), copied, copied); err != nil {
			t.Fatal(err)
		}
	}
}
