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
	cfg, err := parseFlags([]string{"--producers", "500", "--producer-partitions", "3", "--log-mib", "8", "--log-partitions", "2", "--repeat", "1", "--dir", dir})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	var out strings.Builder
	if err := run(ctx, cfg, &out); err != nil {
		t.Fatal(err)
	}
	const pattern = `(?s)^500 producers with 5 batches each on 3 partitions.*\n  after a clean stop: ready after .* the target of 3 s; .*ratio [0-9.]+\n` +
		`8 MiB of log on 2 .*\n  after a clean stop: .* target of 1 s; .*\n  after SIGKILL under load: .* target of 2 s; .*\n$`
	if !regexp.MustCompile(pattern).MatchString(out.String()) {
		t.Errorf("printed:\n%s", out.String())
	}
	if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
		t.Errorf("left behind: %v, %v", left, err)
	}
}
