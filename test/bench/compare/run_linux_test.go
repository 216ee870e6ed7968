//go:build integration

package main

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

func TestMain(m *testing.M) {
	becomeBareSync()
	m.Run()
}

// A minimal run reports on each target, and leaves no files behind.
func TestSuitesRun(t *testing.T) {
	binary, err := brokerproc.Build(t.Context(), t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	for args, targets := range map[string]int{
		"cluster --partitions 3 --producers 1":                          6,
		"scope --only scope-6,scope-latency,scope-links,scope-failover": 7,
		// Deletions are left out, because other tests change the disk's free space.
		"maintenance --only control-disk-512,large-quota,bulk,replay,replay-quota,backup,restore,rebuild --size 4": 18,
		"startup --producers 500 --producer-partitions 3 --log-mib 8 --log-partitions 2":                           3,
		"transactions --only one": 5,
		"queues --only ordered-held,ordered-bytes,unordered-500 --baseline " + binary:                      5,
		"loads --only one-live,one-behind,tls-bulk --age 0s --size 2 --warm-memory 2 --baseline " + binary: 9,
	} {
		dir := t.TempDir()
		cfg, err := parseFlags(append(strings.Fields(args), "--rounds", "1", "--duration", "100ms", "--dir", dir, "--binary", binary))
		if err != nil {
			t.Fatal(err)
		}
		var out strings.Builder
		err = run(t.Context(), cfg, &out)
		if verdicts := regexp.MustCompile(`[≤≥].*: `).FindAllString(out.String(), -1); err != nil || len(verdicts) != targets {
			t.Errorf("%s: error %v, want none and %d verdicts; printed:\n%s", args, err, targets, &out)
		}
		if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
			t.Errorf("%s left behind: %v, %v", args, left, err)
		}
	}
}
