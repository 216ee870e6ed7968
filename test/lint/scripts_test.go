//go:build integration

package lint

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// checkScripts runs scripts/check in a new checkout that has the given files.
func checkScripts(t *testing.T, files map[string]string) (output string, err error) {
	t.Helper()
	dir := t.TempDir()
	for name, text := range files {
		path := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	check, err := filepath.Abs("scripts/check")
	if err != nil {
		t.Fatal(err)
	}

	cmd := exec.CommandContext(t.Context(), "sh", "-c", `git init -q && "$0"`, check)
	cmd.Dir = dir
	out, err := cmd.CombinedOutput()
	return string(out), err
}

const (
	untypedJavaScript = "export function twice(n) { return 2 * n }\n"
	untypedPython     = "def twice(n):\n    return 2 * n\n"
	exemptJavaScript  = "internal/httpserver/webui/page/lib/dom.js"
)

func TestEachScriptCheckFailsOnItsOwn(t *testing.T) {
	for _, c := range []struct{ file, text, want string }{
		{"test/unused.js", "const unused = 1\n", "no-unused-vars"},
		{"test/unused.py", "import os\n", "F401"},
		{"test/no extension", "#!/bin/sh\nrm $1\n", "SC2086"},
		{"test/types.ts", "export {}\n", "ends in .js"},
		{"test/program", "#!/usr/bin/env -S node --trace-warnings\n", "ends in .js"},
		{"internal/page/untyped.js", untypedJavaScript, "TS7006"},
		{"tools/missing.js", "import { a } from './a.js'\na()\n", "TS2307"},
		{"examples/untyped.py", untypedPython, "no-untyped-def"},
	} {
		out, err := checkScripts(t, map[string]string{c.file: c.text})
		if err == nil || !strings.Contains(out, c.want) {
			t.Errorf("%s: error = %v, want %s in:\n%s", c.file, err, c.want, out)
		}
	}
}

func TestScriptChecksSpareExemptFilesAndTheTypesOfTests(t *testing.T) {
	out, err := checkScripts(t, map[string]string{
		exemptJavaScript:  "const unused = 1\n" + untypedJavaScript,
		"test/untyped.js": untypedJavaScript,
		"test/untyped.py": untypedPython,
		"tools/typed.mjs": "import { Kafka } from 'kafkajs'\nimport { rmSync } from 'node:fs'\nrmSync(process.argv[2], Kafka)\n",
		"README.md":       "# Node.js: a title\n",
		"internal/httpserver/webui/page/third_party/a.js": untypedJavaScript,
		"internal/httpserver/webui/page/typed.js": "import './third_party/a.js'\nimport { twice } from './lib/dom.js'\n" +
			"/** @param {number} n */\nexport function show(n) { document.title = twice(n).toFixed() }\n",
	})
	if err != nil {
		t.Errorf("%v:\n%s", err, out)
	}
}

// A new file must not inherit the exemption of a deleted one.
func TestExemptScriptsExist(t *testing.T) {
	list, err := os.ReadFile("scripts/exempt.txt")
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(list)) {
		if _, err := os.Stat("../../" + strings.TrimSpace(line)); err != nil && line[0] != '#' {
			t.Errorf("remove the file from scripts/exempt.txt: %v", err)
		}
	}
}
