//go:build integration

package main

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// TestRun runs the command on a module that has mutants with every outcome.
func TestRun(t *testing.T) {
	dir := t.TempDir()
	for name, content := range map[string]string{
		"go.mod": "module m\n\ngo 1.26\n",
		"p.go": `package m

func untested(n int) bool { return n == 7 }

func endless(n int) int {
	for n > 0 {
		n--
	}
	return n
}

func same(a, b int) int {
	if a < b {
		return a
	}
	return b
}

const fixed = uint8(256 - 1)
`,
		"p_test.go": `package m

import "testing"

func Test(t *testing.T) {
	if untested(7); endless(3) != 0 || same(1, 2) != 1 || same(2, 1) != 1 {
		t.Error("wrong")
	}
}
`,
		equivalentFile: `. same: a < b => a <= b
	Both are returned when they are equal.
. same: a < b => a >= b
	A lie.
. same: a != b => a == b
	There is none.
`,
	} {
		path := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(content), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	t.Chdir(dir)
	var out strings.Builder
	err := run(t.Context(), config{packages: []string{"."}, parallel: 2}, &out)
	if err != errSurvived {
		t.Errorf("got %v", err)
	}
	if err := run(t.Context(), config{packages: []string{"."}, only: regexp.MustCompile("nowhere"), parallel: 1}, &out); err == nil || err == errSurvived {
		t.Errorf("with no mutant: %v", err)
	}
	for _, want := range []string{
		`matches no mutant: \. same: a != b`,
		`SURVIVED  \./p.go:3: \. untested: n == 7 => n != 7`,
		`KILLED, but .*: \. same: a < b => a >= b`,
		`\.: 8 mutants: 2 killed by a test, 1 by the time limit, 1 equivalent, 2 do not compile, 1 survived, 1 wrongly listed as equivalent`,
	} {
		if !regexp.MustCompile(want).MatchString(out.String()) {
			t.Errorf("%s is not in\n%s", want, &out)
		}
	}
}
