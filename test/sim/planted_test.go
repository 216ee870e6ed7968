package main

import "testing"

// A change to the product must not silently leave a planted bug without its place.
func TestPlantsMatchTheSource(t *testing.T) {
	for _, b := range allBugs() {
		if _, err := b.overlay().apply("../.."); err != nil {
			name, _ := b.describe()
			t.Errorf("%s: %v", name, err)
		}
	}
}
