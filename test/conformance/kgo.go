package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// kgoTests is franz-go's own test package, at the version that test/conformance/go pins.
const kgoTests = "github.com/twmb/franz-go/pkg/kgo"

// skippedTests lists the kgo tests that are not run, with reasons. Any other skipped test fails the
// run.
var skippedTests = []struct{ names, why string }{
	{"TestTxnEtl", "--transactions runs it"},
	{"TestSCRAMAuth.*|TestOAuthAuth", "they need further listeners, and unsigned tokens; --security covers logins"},
	{"TestIssueProduceBrokerTooOldFailsRecords", "it needs a broker that does not advertise Produce v2"},
}

// runKgo runs franz-go's tests against the target.
func runKgo(ctx context.Context, t *target, root string, out io.Writer) error {
	var names []string
	for _, left := range skippedTests {
		names = append(names, left.names)
		fmt.Fprintf(out, "kgo without %s: %s\n", left.names, left.why)
	}
	not := "^(" + strings.Join(names, "|") + ")$"
	begin := time.Now()
	results, err := goTest(ctx, filepath.Join(root, "test", "conformance", "go"), kgoEnv(t.bootstrap, 1), "-skip="+not, kgoTests)
	fmt.Fprintf(out, "kgo: %d tests passed, %.1f s\n", results.passed(), time.Since(begin).Seconds())
	for _, name := range slices.Sorted(maps.Keys(results)) {
		if r := results[name]; r.verdict != testPassed {
			fmt.Fprint(out, r.output)
		}
	}
	if err != nil || results.passed() < len(results) || len(results) == 0 {
		return errors.Join(fmt.Errorf("kgo tests failed against %s", t.name), err)
	}
	return nil
}

// runKgoTransactions runs the only test of franz-go that sends transactions to a broker. Package
// kadm has none.
func runKgoTransactions(ctx context.Context, env suiteEnv) (string, testResults, error) {
	version, _, err := goModule(ctx, env.sources, "github.com/twmb/franz-go")
	if err != nil {
		return "", nil, err
	}
	results, err := goTest(ctx, filepath.Join(env.sources, "go"), kgoEnv(strings.Join(env.cluster.Addrs(), ","), env.cluster.Nodes()),
		"-run=^TestTxnEtl$", kgoTests)
	return version, results, err
}

// kgoEnv points franz-go's tests at brokers.
func kgoEnv(bootstrap string, replicas int) []string {
	return []string{"KGO_SEEDS=" + bootstrap, fmt.Sprint("KGO_TEST_RF=", replicas), "KGO_TEST_RECORDS=50000", "KGO_LOG_LEVEL=none"}
}
