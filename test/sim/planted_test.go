package main

import "testing"

// A source change must not silently remove the code that a planted bug replaces.
func TestPlantedBugsApplyToCurrentSource(t *testing.T) {
	for _, b := range allBugs() {
		if _, err := b.overlay().apply("../.."); err != nil {
			name, _ := b.describe()
			t.Errorf("%s: %v", name, err)
		}
	}
}
