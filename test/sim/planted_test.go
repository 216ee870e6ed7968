//go:build integration

package main

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"testing"
)

// A source change must not silently remove the code that a planted bug replaces.
func TestPlantedBugsApplyToCurrentSource(t *testing.T) {
	for _, b := range allBugs() {
		if _, err := b.overlay().apply("../.."); err != nil {
			name, _ := b.describe()
			t.Errorf("%s: %v", name, err)
		}
	}
}

// A test binary succeeds if no test has the name that it is given.
func TestPlantedBugsNameExistingTests(t *testing.T) {
	for _, b := range testedBugs {
		dir, test := b.locate()
		files, _ := filepath.Glob(filepath.Join("../..", dir, "*_test.go"))
		if !slices.ContainsFunc(files, func(file string) bool {
			source, err := os.ReadFile(file)
			return err == nil && bytes.Contains(source, []byte("func "+test+"("))
		}) {
			t.Errorf("%s: %s has no %s", b.name, dir, test)
		}
	}
}
