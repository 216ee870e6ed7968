//go:build integration

package lint

import (
	"fmt"
	"strings"
	"testing"
	"testing/fstest"
)

const (
	coreDir    = "internal/replication/dedupe"
	coreFile   = coreDir + "/a.go"
	coreTest   = coreDir + "/a_test.go"
	coreHeader = "// Package dedupe decides.\n//\n//  1. Always.\npackage dedupe\n"
)

type files map[string]string

func checkFiles(t *testing.T, sources files, allowed ...exception) []Finding {
	t.Helper()
	fsys := fstest.MapFS{}
	for name, source := range sources {
		fsys[name] = &fstest.MapFile{Data: []byte(source)}
	}
	findings, err := check(fsys, allowed)
	if err != nil {
		t.Fatal(err)
	}
	return findings
}

func TestEachRuleFindsItsViolation(t *testing.T) {
	tested := map[string]bool{}
	for _, c := range []struct {
		rule, at, text string
		sources        files
	}{
		{"concurrency", coreFile + ":5", `import of "sync"`, files{coreFile: coreHeader + `import _ "sync"`}},
		{"concurrency", coreFile + ":5", "go statement", files{coreFile: coreHeader + "func f() { go f() }"}},
		{"invariants", coreDir + ":1", "invariants", files{coreFile: "// Package dedupe decides.\npackage dedupe"}},
		{"maporder", coreFile + ":6", "loop over a map",
			files{coreFile: coreHeader + "type s struct{ m map[int]int }\nfunc f(x *s) { for range x.m {} }"}},
		{"maporder", coreFile + ":5", "unsorted maps.Keys",
			files{coreFile: coreHeader + "func f(m map[int]int) []int { return slices.Collect(maps.Keys(m)) }"}},
		{"conditions", coreFile + ":5", "line of its own", files{coreFile: coreHeader + "func f() { if x.a = 1; x.b {} }"}},
		{"conditions", coreFile + ":5", "line of its own", files{coreFile: coreHeader + "func f() { switch f(); {} }"}},
		{"layers", coreFile + ":5", "internal/cluster/node is above replication",
			files{coreFile: coreHeader + `import _ "` + module + `/internal/cluster/node"`}},
		{"layers", "internal/cli/key/a.go:2", "only cli/serve may import internal/httpserver/api",
			files{"internal/cli/key/a.go": "package key\nimport _ \"" + module + `/internal/httpserver/api"`}},
		{"layers", "internal/tools/new:1", "no layer", files{"internal/tools/new/a.go": "package a"}},
		{"sleep", "internal/server/a_test.go:2", "time.Sleep",
			files{"internal/server/a_test.go": "package server\nfunc f() { time.Sleep(1) }"}},
		{"sleep", "test/chaos/a.go:2", "time.Sleep",
			files{"test/chaos/a.go": "package main\nfunc f() { time.Sleep(1) }"}},
		{"packagetable", "ARCHITECTURE.md:1", "internal/cluster/b is missing", files{
			"ARCHITECTURE.md":     clusterHeading + "\n| Job | `a` | text |\n## Other\n| | `b` | text |",
			clusterDir + "a/a.go": "package a",
			clusterDir + "b/b.go": "package b",
		}},
		{"packagetable", "ARCHITECTURE.md:2", "internal/cluster/a does not exist",
			files{"ARCHITECTURE.md": clusterHeading + "\n| | `a` | text |"}},
		{"links", "README.md:2", "dedupe/b.go",
			files{"README.md": "`a.go` and\n`dedupe/b.go`", coreFile: coreHeader}},
		{"links", "docs/a.md:1", "docs/b.md", files{"docs/a.md": "[b](b.md)", "b.md": ""}},
		{"links", "docs/a.md:1", "b.md#two", files{"docs/a.md": "[b](../b.md#two)", "b.md": "# One"}},
		{"links", "a.md:2", "a.md#two", files{"a.md": "# One\n[two](#two)"}},
		{"links", "a.md:1", "a.md#comment", files{"a.md": "[a](#comment)\n```sh\n# comment\n```"}},
		{"links", coreFile + ":5", "docs/b.md", files{coreFile: coreHeader + `const hint = "see docs/b.md"`}},
		{"links", "alerts.yaml:1", "docs/b.md#two",
			files{"alerts.yaml": "url: https://example.com/docs/b.md#two", "docs/b.md": "# One"}},
	} {
		tested[c.rule] = true
		got := checkFiles(t, c.sources)
		prefix := c.at + ": " + c.rule + ": "
		if len(got) != 1 || !strings.HasPrefix(got[0].String(), prefix) || !strings.Contains(got[0].Text, c.text) {
			t.Errorf("findings = %v, want one that starts with %q and contains %q", got, prefix, c.text)
		}
	}
	for name := range rules {
		if !tested[name] {
			t.Errorf("rule %s has no test case", name)
		}
	}
}

func TestValidCodeHasNoFindings(t *testing.T) {
	for _, f := range checkFiles(t, files{
		coreFile: coreHeader + `func f(m map[int]int, list []int) {
			for range slices.Sorted(maps.Keys(m)) {}
			for range list {}
		}`,
		coreTest: `package dedupe
			func TestF(t *testing.T) { synctest.Test(t, func(*testing.T) { go f(); time.Sleep(1) }) }`,
		"internal/server/a.go": "package server\nfunc f(m map[int]int) { for range m { go f(m) } }",
		"README.md":            "[a](docs/a.md#the---json-flag-kill--9), [docs](docs), [web](https://example.com/a#b)",
		"docs/a.md":            "## The `--json` flag, kill -9\n",
	}) {
		t.Error(f)
	}
}

func TestExceptionMustMatchAndHaveReason(t *testing.T) {
	sources := files{coreFile: coreHeader + `import _ "sync"`}
	for _, c := range []struct {
		exception exception
		findings  int
		text      string
	}{
		{exception{"concurrency", coreFile, "a reason"}, 0, ""},
		{exception{"concurrency", coreFile, ""}, 1, "has no reason"},
		{exception{"sleep", coreFile, "a reason"}, 2, "is unused"},
		{exception{"concurrency", coreTest, "a reason"}, 2, "is unused"},
	} {
		got := checkFiles(t, sources, c.exception)
		if len(got) != c.findings || !strings.Contains(fmt.Sprint(got), c.text) {
			t.Errorf("with %v: findings = %v, want %d containing %q", c.exception, got, c.findings, c.text)
		}
	}
}
