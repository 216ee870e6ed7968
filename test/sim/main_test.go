//go:build integration

package main

import (
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/testcache"
)

// `make sim` runs the default seeds through this test, so that Go caches the result. The seeds
// depend only on the source.
func TestDefaultSeeds(t *testing.T) {
	if err := testcache.DependOn(t.Context(), "-test", "-tags", "integration", replicaSim); err != nil {
		t.Fatal(err)
	}
	cfg, err := parseFlags(nil)
	if err != nil {
		t.Fatal(err)
	}

	if err := runSeeds(t.Context(), cfg, t.Output()); err != nil {
		t.Fatal(err)
	}
}
