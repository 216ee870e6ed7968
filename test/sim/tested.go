package main

import (
	"cmp"
	"context"
	"fmt"
	"os/exec"
	"path"
	"slices"
	"strings"
)

// testedBug is a planted bug that a named test must detect.
type testedBug struct {
	name, file string
	edits      []edit
	test       string // in the package of file, unless it follows a directory
}

var testedBugs = slices.Concat(rareBugs, storageBugs, testedDirectBugs, testedFlushBugs, cleanerBugs, recoveryBugs, testedPacingBugs)

func (b testedBug) describe() (string, uint64) { return b.name, 1 }
func (b testedBug) overlay() overlay           { return overlay{b.file: b.edits} }

// locate returns the directory and the name of the bug's test.
func (b testedBug) locate() (dir, test string) {
	dir, test = path.Split(b.test)
	return cmp.Or(dir, path.Dir(b.file)), test
}

func (b testedBug) find(ctx context.Context, _ config, tmp string) (string, error) {
	dir, test := b.locate()
	binary, err := b.overlay().build(ctx, "./"+dir, tmp)
	if err != nil {
		return "", err
	}
	text, err := exec.CommandContext(ctx, binary, "-test.run", "^"+test+"$", "-test.timeout", "5m").CombinedOutput()
	switch {
	case strings.Contains(string(text), "--- FAIL: "+test):
		return test + " fails", nil
	case err != nil:
		return "", fmt.Errorf("%s did not run: %w\n%s", test, err, text)
	}
	return "", nil
}
