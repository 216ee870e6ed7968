// Package crashtest tests code that must panic or end its process.
package crashtest

import (
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"
)

// childVariable is set in the process that runs the function under test.
const childVariable = "CRASHTEST_CHILD"

// Want runs the current test again in a child process, where it calls f. It fails the test unless a
// panic ends the child, and the output has all the words. A test or subtest may call it once.
func Want(t *testing.T, f func(), words ...string) {
	t.Helper()
	if os.Getenv(childVariable) != "" {
		f()
		return
	}

	pattern := "^" + strings.ReplaceAll(regexp.QuoteMeta(t.Name()), "/", "$/^") + "$"
	child := exec.CommandContext(t.Context(), os.Args[0], "-test.run", pattern)
	child.Env = append(os.Environ(), childVariable+"=1")
	output, err := child.CombinedOutput()

	const panicStatus = 2
	if child.ProcessState.ExitCode() != panicStatus {
		t.Fatalf("the process ended with %v, want a panic; output:\n%s", err, output)
	}
	for _, word := range words {
		if !strings.Contains(string(output), word) {
			t.Errorf("the output lacks %q:\n%s", word, output)
		}
	}
}

// WantBug checks that f panics with a failed invariant.
func WantBug(t *testing.T, name string, f func()) {
	t.Helper()
	defer func() {
		t.Helper()
		if text := fmt.Sprint(recover()); !strings.HasPrefix(text, "BUG: ") {
			t.Errorf("%s: recovered %s, want a BUG panic", name, text)
		}
	}()
	f()
}
