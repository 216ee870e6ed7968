//go:build integration

package main

import (
	"os"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

const tag = "//go:build integration\n\n"

// planFor returns the plan for a module with the given files, each command as one line.
func planFor(t *testing.T, files map[string]string) (lines []string, err error) {
	t.Helper()
	module := fstest.MapFS{
		"go.mod":               {Data: []byte("module m\n\ngo 1.26\n")},
		"testsize/testsize.go": {Data: []byte("package testsize")},
	}
	for name, text := range files {
		module[name] = &fstest.MapFile{Data: []byte(text)}
	}
	dir := t.TempDir()
	if err := os.CopyFS(dir, module); err != nil {
		t.Fatal(err)
	}

	packages, err := listPackages(t.Context(), dir)
	if err != nil {
		return nil, err
	}
	commands, err := plan(packages, []string{"excepted"})
	for _, args := range commands {
		selection := args[slices.Index(args, "-run")+1:]
		lines = append(lines, args[1]+" "+strings.Join(selection, " "))
	}
	return lines, err
}

func TestPlanSelectsWhatTheTagChanges(t *testing.T) {
	got, err := planFor(t, map[string]string{
		"quick/a_test.go":    "package p; func TestQuick(t *testing.T) {}",
		"excepted/a_test.go": tag + "package p; func TestSlow(t *testing.T) {}",

		"mixed/a_test.go": "package p; func TestQuick(t *testing.T) {}",
		"mixed/b_test.go": tag + "package p; func TestSlow(t *testing.T) {}; func Testify() {}",
		"mixed/c_test.go": tag + "package p_test; func FuzzSlow(f *testing.F) {}",

		"sized/a_test.go": `package p
			func TestQuick(t *testing.T) {}
			func TestHelper(t *testing.T) { run() }
			func TestMethod(t *testing.T) { use(model{}) }`,
		"sized/b_test.go": `package p; import "m/testsize"
			func run() { print(seeds) }
			var seeds = testsize.Pick(1, 9)
			func (*model) Steps() int { return seeds }
			func TestDirect(t *testing.T) { testsize.Pick(1, 9) }`,

		"setup/a_test.go": "package p; func TestQuick(t *testing.T) {}",
		"setup/b_test.go": tag + "package p; func init() {}",

		"tool/tool.go":      `package tool; import _ "os/exec"`,
		"usetool/a_test.go": tag + `package p; import _ "m/tool"; func TestSlow(t *testing.T) {}`,
	})

	want := []string{
		"./usetool ^(TestSlow)$ -count 1",
		"./mixed ^(FuzzSlow|TestSlow)$",
		"./setup ^(TestQuick)$",
		"./sized ^(TestDirect|TestHelper|TestMethod)$",
	}
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("plan = %q, %v, want %q", got, err, want)
	}
}

func TestPlanRejectsDifferencesOutsideOfTestFiles(t *testing.T) {
	for _, source := range []string{tag + "package p", `package p; import _ "m/testsize"`} {
		_, err := planFor(t, map[string]string{"p/p.go": source})
		if err == nil || !strings.Contains(err.Error(), "only test files") {
			t.Errorf("%q: the error is %v, want a rejection", source, err)
		}
	}
}

func TestFailureOfOneCommandFailsTheRun(t *testing.T) {
	var out strings.Builder
	err := runAll(t.Context(), [][]string{{"help", "nothing"}, {"env", "GOOS"}, {"help", "doc"}}, &out)

	if err == nil || !strings.Contains(err.Error(), "nothing") {
		t.Errorf("the error is %v, want that of the first command", err)
	}
	if !strings.Contains(out.String(), "usage: go doc") {
		t.Errorf("the output lacks that of the last command:\n%s", &out)
	}
}
