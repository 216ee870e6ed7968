//go:build integration

package main

import (
	"context"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"
)

// A minimal run prints a report and leaves no files behind.
func TestRun(t *testing.T) {
	dir := t.TempDir()
	cfg, err := parseFlags([]string{"--rounds", "1", "--duration", "100ms", "--partitions", "3", "--producers", "1", "--raw", "0",
		"--without", "0", "--p99", "0", "--dir", dir})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	var out strings.Builder
	if err := run(ctx, cfg, &out); err != nil {
		t.Fatalf("%v; printed:\n%s", err, out.String())
	}
	const pattern = `(?s)^1 rounds; 3 partitions.*\nmedians; .* independent .* quorum .* produced, .* total: x.*\n  all three .*\n  one dead .*: x.*\n  one frozen .*: x.*\n$`
	if !regexp.MustCompile(pattern).MatchString(out.String()) {
		t.Errorf("printed:\n%s", out.String())
	}
	if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
		t.Errorf("left behind: %v, %v", left, err)
	}
}
