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
	cfg, err := parseFlags([]string{"--partitions", "7", "--batches", "40", "--connections", "2", "--in-flight", "3", "--rate", "1000", "--dir", dir})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	var out strings.Builder
	if err := run(ctx, cfg, &out); err != nil {
		t.Fatal(err)
	}
	const pattern = `(?s)^40 batches .* 7 partitions\nbroker, .* per second, .* each\n.*threads 1: .*broker: .*\n.*threads 16: .*CPU time\n$`
	if !regexp.MustCompile(pattern).MatchString(out.String()) {
		t.Errorf("printed:\n%s", out.String())
	}
	if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
		t.Errorf("left behind: %v, %v", left, err)
	}
}
