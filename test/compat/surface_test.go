//go:build integration

package compat_test

import (
	"context"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/test/compat"
)

// hangTimeout only ends a test that hangs.
const hangTimeout = 2 * time.Minute

// glob returns the paths that match a pattern. There must be some.
func glob(t *testing.T, pattern string) []string {
	t.Helper()
	paths, err := filepath.Glob(pattern)
	if err != nil || len(paths) == 0 {
		t.Fatalf("Glob(%q) = %v, %v, want at least one path", pattern, paths, err)
	}
	return paths
}

func releases(t *testing.T) []string { return glob(t, filepath.Join("testdata", "v*")) }

func readLines(t *testing.T, path string) []string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return strings.Split(strings.TrimSpace(string(text)), "\n")
}

// lostFacts lists the recorded facts that current lacks, or returns "" if there are none.
func lostFacts(recorded, current []string) string {
	subject := func(fact string) string {
		before, _, _ := strings.Cut(fact, ": ")
		return before
	}
	var report strings.Builder
	affected := map[string]bool{}
	for _, fact := range recorded {
		if !slices.Contains(current, fact) {
			report.WriteString("- " + fact + "\n")
			affected[subject(fact)] = true
		}
	}
	for _, fact := range current {
		if affected[subject(fact)] && !slices.Contains(recorded, fact) {
			report.WriteString("+ " + fact + "\n")
		}
	}
	return report.String()
}

func TestLostFactsReportsChangesButNotAdditions(t *testing.T) {
	recorded := []string{"flag a: default 1", "flag a: shorthand -a"}
	if got := lostFacts(recorded, append([]string{"flag a: new", "flag b: new"}, recorded...)); got != "" {
		t.Errorf("after additions: report = %q, want none", got)
	}
	got := lostFacts(recorded, []string{"flag a: default 2", "flag a: shorthand -a", "flag b: new"})
	if want := "- flag a: default 1\n+ flag a: default 2\n"; got != want {
		t.Errorf("after a change: report = %q, want %q", got, want)
	}
}

func TestSettingLimitsOfEveryReleaseAreAccepted(t *testing.T) {
	next, err := compat.SettingLimits("../../docs")
	if err != nil {
		t.Fatal(err)
	}
	byRelease := map[string][]string{"the next release": next}
	for _, release := range releases(t) {
		byRelease[release] = readLines(t, filepath.Join(release, "limits.txt"))
	}
	for release, limits := range byRelease {
		for _, limit := range limits {
			name, value, _ := strings.Cut(limit, "=")
			s, err := settings.Broker(name)
			if err != nil { // some settings exist only per topic
				s, err = settings.Topic(name)
			}
			if err == nil {
				err = s.Validate(value)
			}
			if err != nil {
				t.Errorf("%s accepted %s, now: %v", filepath.Base(release), limit, err)
			}
		}
	}
}

// changedDefault matches the facts that the safe defaults have ended.
var changedDefault = regexp.MustCompile(`^topic-setting dedup\.(conflict|header\.match|keys\.max|missing|scope|window\.ms): default ` +
	`|^run topic create invoices --idempotency-keys --json: json \.configs\.dedup\.(conflict|header\.match|scope) ` +
	`|^flag oncemq outbox (run --keep|status --table): default ` +
	`|^topic-setting (retention\.ms|producer\.sequence\.reuse): default ` +
	`|^config broker\.(log\.retention\.hours|offsets\.retention\.minutes|producer\.id\.expiration\.ms|producer\.sequence\.reuse|` +
	`group\.share\.delivery\.count\.limit): ` + // the probe sets each to its default
	`|: json \.set\.share\.(auto\.offset\.reset|delivery\.count\.limit|isolation\.level|retry\.backoff(\.max)?\.ms) `)

func TestSurfaceOfLastReleaseIsKept(t *testing.T) {
	t.Parallel()
	binary, err := brokerproc.Build(t.Context(), t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), hangTimeout)
	defer cancel()
	facts, err := compat.Probe(ctx, binary, releases(t)[0])
	if err != nil {
		t.Error(err)
	}
	if ctx.Err() != nil {
		t.Fatal("the probe timed out")
	}
	for _, surface := range glob(t, filepath.Join("testdata", "v*", "surface.txt")) {
		recorded := slices.DeleteFunc(readLines(t, surface), changedDefault.MatchString)
		if report := lostFacts(recorded, facts); report != "" {
			t.Errorf("facts of %s that no longer hold (-), with new facts on the same subjects (+):\n%s", surface, report)
		}
	}
}
