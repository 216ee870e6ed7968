package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// verdict is how a test of a third-party suite has ended.
type verdict string

const (
	testPassed     verdict = "passed"
	testFailed     verdict = "failed"
	testSkipped    verdict = "was skipped"
	testUnfinished verdict = "did not finish"
)

type testResult struct {
	verdict verdict
	output  string
}

// testResults holds the result of each test by name.
type testResults map[string]testResult

func (results testResults) passed() (n int) {
	for _, r := range results {
		if r.verdict == testPassed {
			n++
		}
	}
	return n
}

// dropParents removes each passed top-level test that has subtests, so that it is not counted
// beside them. The name of a subtest may contain further slashes.
func (results testResults) dropParents() {
	for name := range results {
		if parent, _, ok := strings.Cut(name, "/"); ok && results[parent].verdict == testPassed {
			delete(results, parent)
		}
	}
}

// goTest runs `go test` in dir, with env added to the environment. If the command fails, it
// returns an error beside the results.
func goTest(ctx context.Context, dir string, env []string, args ...string) (testResults, error) {
	cmd := exec.CommandContext(ctx, "go", append([]string{"test", "-json", "-vet=off", "-count=1", "-timeout=15m"}, args...)...)
	cmd.Dir, cmd.Env = dir, append(os.Environ(), env...)
	var stderr strings.Builder
	cmd.Stderr = &stderr
	events, err := cmd.Output()
	results, other := readTests(bytes.NewReader(events))
	if err != nil {
		return results, fmt.Errorf("go test: %w\n%s%s", err, other, stderr.String())
	}
	return results, nil
}

// readTests parses the output of go test -json. It returns the tests and subtests, and the output
// that belongs to none of them.
func readTests(events io.Reader) (results testResults, other string) {
	verdicts := map[string]verdict{"run": testUnfinished, "pass": testPassed, "fail": testFailed, "skip": testSkipped}
	results = make(testResults)
	for lines := json.NewDecoder(events); ; {
		var event struct{ Action, Test, Output string }
		if err := lines.Decode(&event); err != nil { // EOF, or output that is not JSON
			return results, other
		}
		if event.Test == "" {
			other += event.Output
			continue
		}
		r := results[event.Test]
		r.output += event.Output
		if v, ok := verdicts[event.Action]; ok {
			r.verdict = v
		}
		results[event.Test] = r
	}
}

// goModule returns the version of a module that test/conformance/go pins, and its read-only
// directory in the module cache.
func goModule(ctx context.Context, sources, name string) (version, dir string, err error) {
	var module struct{ Version, Dir string }
	err = readJSON(ctx, filepath.Join(sources, "go"), &module, "go", "mod", "download", "-json", name)
	return strings.TrimPrefix(module.Version, "v"), module.Dir, err
}

// readJSON runs a command in dir and decodes its output into value.
func readJSON(ctx context.Context, dir string, value any, name string, args ...string) error {
	cmd := exec.CommandContext(ctx, name, args...)
	var stderr strings.Builder
	cmd.Dir, cmd.Stderr = dir, &stderr
	out, err := cmd.Output()
	if err == nil {
		err = json.Unmarshal(out, value)
	}
	if err != nil {
		return fmt.Errorf("%s in %s: %w\n%s%s", cmd, dir, err, out, stderr.String())
	}
	return nil
}
