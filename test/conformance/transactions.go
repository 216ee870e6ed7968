package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

const (
	transactionsBegin = "<!-- written by go run ./test/conformance --transactions --write docs/reference/clients.md -->\n"
	transactionsHead  = "| Client | Tests | Passed | Not passed |\n|---|---|---|---|\n"
	// suiteTimeout limits the build and the run of one suite.
	suiteTimeout = 30 * time.Minute
)

// suite is the part of a client's own tests that uses transactions. Only its setup is adapted.
type suite struct {
	client string
	// tests describes the selection in the table.
	tests string
	// exceptions has the reason for each test that does not pass. Any other such test fails the
	// run, and so does an exception that is no longer needed.
	exceptions map[string]string
	run        func(context.Context, suiteEnv) (version string, results testResults, err error)
}

// suiteEnv is what a suite runs in.
type suiteEnv struct {
	cluster *brokerproc.Cluster // three nodes with transactions enabled, for this suite alone
	sources string              // the directory test/conformance
	dir     string              // for the suite's files
}

var suites = []suite{
	{client: "franz-go", tests: "the cases of `TestTxnEtl`", run: runKgoTransactions},
	{client: "sarama", tests: "the functional tests of transactions", run: runSarama,
		exceptions: map[string]string{"TestReadOnlyAndAllCommittedMessages": "sarama skips it with every broker"}},
	{client: "librdkafka", tests: "0098, 0129 and the cases of 0103", run: runLibrdkafka},
}

// selectSuites returns the clients of a comma-separated list, or all that have a suite if the list
// is empty.
func selectSuites(list string) ([]string, error) {
	var all []string
	for _, s := range suites {
		all = append(all, s.client)
	}
	if list == "" {
		return all, nil
	}
	names := strings.Split(list, ",")
	for _, name := range names {
		if !slices.Contains(all, name) {
			return nil, fmt.Errorf("--clients: with --transactions, %q must be one of %s", name, strings.Join(all, ", "))
		}
	}
	return names, nil
}

// runTransactions runs the selected suites. It writes their table with --write, and otherwise
// checks that docs/reference/clients.md has their rows.
func runTransactions(ctx context.Context, cfg config, root, dir string, out io.Writer) error {
	var rows []string
	var errs []error
	for _, s := range suites {
		if !slices.Contains(cfg.clients, s.client) {
			continue
		}
		begin := time.Now()
		version, results, err := s.runOnCluster(ctx, cfg.binary, root, filepath.Join(dir, s.client))
		results.dropParents()
		row, failure := s.row(version, results)
		if err = errors.Join(failure, err); err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", s.client, err))
			continue
		}
		fmt.Fprintf(out, "%s %s: %d of %d tests passed, %.1f s\n", s.client, version, results.passed(), len(results), time.Since(begin).Seconds())
		rows = append(rows, row)
	}
	if len(errs) > 0 {
		return errors.Join(errs...)
	}
	if cfg.write != "" {
		return writeBetween(cfg.write, transactionsBegin, transactionsHead+strings.Join(rows, ""))
	}
	page, err := os.ReadFile(filepath.Join(root, "docs", "reference", "clients.md"))
	if err != nil {
		return fmt.Errorf("read the document: %w", err)
	}
	for _, row := range rows {
		if !strings.Contains(string(page), row) {
			errs = append(errs, fmt.Errorf("docs/reference/clients.md lacks the row %q; update it with --write", row))
		}
	}
	return errors.Join(errs...)
}

func (s suite) runOnCluster(ctx context.Context, binary, root, dir string) (version string, results testResults, err error) {
	ctx, cancel := context.WithTimeout(ctx, suiteTimeout)
	defer cancel()
	// librdkafka's tests expect the broker to create topics with several partitions, and franz-go's
	// would wait 5 s for each step of a rebalance.
	cluster, err := brokerproc.StartCluster(brokerproc.ClusterConfig{Binary: binary, Dir: dir, Nodes: 3, Set: []string{noDelay,
		"auto.create.topics.enable=true", "num.partitions=4",
		"group.consumer.min.heartbeat.interval.ms=500", "group.consumer.heartbeat.interval.ms=500"}})
	if err != nil {
		return "", nil, err
	}
	t, err := awaitCluster(ctx, "OnceMQ", cluster)
	if err != nil {
		return "", nil, err
	}
	defer func() { err = errors.Join(err, t.stop()) }()
	if err := brokerproc.EnableTransactions(ctx, cluster.Addrs()...); err != nil {
		return "", nil, err
	}
	version, results, err = s.run(ctx, suiteEnv{cluster, filepath.Join(root, "test", "conformance"), dir})
	for i := range cluster.Nodes() {
		if node := cluster.Node(i); node.Exited() {
			err = errors.Join(err, fmt.Errorf("node %d exited unexpectedly:\n%s", i+1, node.Output()))
		}
	}
	return version, results, err
}

// row returns the suite's row of the table, or an error unless the tests that did not pass are
// exactly its exceptions.
func (s suite) row(version string, results testResults) (string, error) {
	var errs []error
	if results.passed() == 0 {
		errs = append(errs, errors.New("no test passed"))
	}
	for _, name := range slices.Sorted(maps.Keys(results)) {
		if r := results[name]; r.verdict != testPassed && s.exceptions[name] == "" {
			errs = append(errs, fmt.Errorf("%s %s:\n%s", name, r.verdict, r.output))
		}
	}
	var reasons []string
	for _, name := range slices.Sorted(maps.Keys(s.exceptions)) {
		if r, ran := results[name]; !ran || r.verdict == testPassed {
			errs = append(errs, fmt.Errorf("%s is listed as an exception, but it passed or did not run", name))
		}
		reasons = append(reasons, fmt.Sprintf("`%s`: %s", name, s.exceptions[name]))
	}
	return fmt.Sprintf("| %s %s | %s | %d of %d | %s |\n", s.client, version, s.tests, results.passed(), len(results),
		strings.Join(reasons, "; ")), errors.Join(errs...)
}
