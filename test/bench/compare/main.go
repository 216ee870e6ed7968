//go:build linux

// Command compare measures OnceMQ against Apache Kafka, a bare WAL and the bare disk. It prints
// whether the performance targets hold, and writes the generated tables of docs/evidence.md and
// docs/design/benchmarks.md. `make bench` runs it.
//
//	go run ./test/bench/compare
//	go run ./test/bench/compare --only one-light,fetch --rounds 5
//	go run ./test/bench/compare --only outbox --check
//	go run ./test/bench/compare --only none
//
// Each row is saved in docs/benchmarks.json as soon as it is measured, and the tables are
// generated from that file. So a run of some rows keeps the others. The exit status is 1 if a
// row could not be measured; a missed target is only reported, unless --check is set.
//
// A full run takes up to two hours. It needs Linux, an idle machine, a JDK, Maven, PostgreSQL, the
// git history, an open file limit of 20,000 and 20 GiB of disk.
//
// A first argument selects a suite of other rows: loads, cluster, follower, idle, startup, tls,
// keys, scope, outbox, compaction, transactions, queues, search, clients, maintenance or release. A
// suite prints its results and saves nothing. It has further flags, which -h lists.
//
//	go run ./test/bench/compare keys --only held --keys 1000000 --check
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/test/internal/runner"
)

// config holds the flags.
type config struct {
	rows             []row
	publish          bool // save the results and write the pages
	check            bool
	rounds           int
	duration, warmup time.Duration
	binary, baseline string
	baselineCommit   string
	faultBinary      string // if empty, built on first use
	dir, docs        string
	subjects         []string // of the rows of the loads and of maintenance
	maintenance      maintenanceFlags
}

// suite is a list of rows, with its defaults of --rounds and --duration.
type suite struct {
	// define adds the suite's own flags, and returns rows that read them when they are measured.
	define   func(*flag.FlagSet) []row
	rounds   int
	duration time.Duration
}

// suites holds the suites by name. The one without a name makes the pages.
var suites = map[string]suite{
	"":             {func(*flag.FlagSet) []row { return rows() }, 3, 4 * time.Second},
	"loads":        {loadRows, 3, 3 * time.Second},
	"cluster":      {clusterRows, 3, 5 * time.Second},
	"follower":     {followerRows, 1, 5 * time.Second},
	"idle":         {idleRows, 1, time.Minute},
	"startup":      {startupRows, 5, time.Second},
	"tls":          {tlsRows, 3, 2 * time.Second},
	"keys":         {keysRows, 5, 3 * time.Second},
	"scope":        {scopeRows, 3, 4 * time.Second},
	"outbox":       {outboxRows, 3, 4 * time.Second},
	"compaction":   {compactionRows, 5, 3 * time.Second},
	"transactions": {transactionsRows, 5, 400 * time.Millisecond},
	"release":      {releaseRows, 3, 2 * time.Second},
	"maintenance":  {func(*flag.FlagSet) []row { return maintenanceRows("") }, 1, 4 * time.Second},
	"queues":       {func(*flag.FlagSet) []row { return queueRows() }, 3, 4 * time.Second},
	"search":       {searchRows, 3, 5 * time.Second},
	"clients":      {clientsRows, 3, time.Second},
}

// defaultSubjects holds the default of --subjects, for the suites that have that flag.
var defaultSubjects = map[string]string{"": "oncemq,release,kafka", "loads": "oncemq,release", "maintenance": "oncemq"}

func (cfg *config) setSubjects(list string) error {
	cfg.subjects = nil
	for name := range strings.SplitSeq(list, ",") {
		subject, ok := map[string]string{"oncemq": oncemq, "release": latestRelease, "kafka": kafka}[name]
		if !ok || slices.Contains(cfg.subjects, subject) {
			return errors.New("must list oncemq, release or kafka, each at most once")
		}
		cfg.subjects = append(cfg.subjects, subject)
	}
	return nil
}

func parseFlags(args []string) (cfg config, err error) {
	name := ""
	if len(args) > 0 && !strings.HasPrefix(args[0], "-") {
		name, args = args[0], args[1:]
	}
	suite, ok := suites[name]
	if !ok {
		return cfg, fmt.Errorf("unknown suite %q: must be one of %s", name, strings.Join(slices.Sorted(maps.Keys(suites))[1:], ", "))
	}
	cfg.publish = name == ""
	flags := flag.NewFlagSet("bench/compare", flag.ContinueOnError)
	all := suite.define(flags)
	if cfg.publish || name == "maintenance" {
		cfg.maintenance.define(flags, cfg.publish)
	}
	if initial, ok := defaultSubjects[name]; ok {
		flags.Func("subjects", "loads and maintenance: some of oncemq, release and kafka (default "+initial+")", cfg.setSubjects)
		_ = cfg.setSubjects(initial) // it is valid
	}
	only := flags.String("only", "", "rows to measure, NAME for all NAME-* or else *-NAME, or none to only generate the pages (default: all): "+rowNames(all))
	runner.Between(flags, &cfg.rounds, "rounds", suite.rounds, 1, 100, "runs of each subject per row")
	runner.AtLeast(flags, &cfg.duration, "duration", suite.duration, 100*time.Millisecond, "measured time of each run, without a suite at most 30s")
	runner.Between(flags, &cfg.warmup, "warmup", time.Minute, time.Second, 5*time.Minute, "load on Apache Kafka before its first run; the rows three-* and tls-* each get five times as much")
	flags.BoolVar(&cfg.check, "check", false, "fail unless all targets of the measured rows hold")
	flags.StringVar(&cfg.binary, "binary", "", "broker binary to run (default: build ./cmd/oncemq)")
	flags.StringVar(&cfg.faultBinary, "fault-binary", "", "replaces --binary in runs with disk faults (default: build ./internal/testutil/brokerproc/faultbroker)")
	flags.StringVar(&cfg.baseline, "baseline", "", "binary of the release to compare with, and faultbroker beside it (default: build --baseline-commit)")
	flags.StringVar(&cfg.baselineCommit, "baseline-commit", brokerproc.FifthRelease, "commit that stands for the release")
	flags.StringVar(&cfg.dir, "dir", "", "parent of the working directory, on the disk to measure (default: the temporary directory)")
	flags.StringVar(&cfg.docs, "docs", "docs", "directory of benchmarks.json, evidence.md and design/benchmarks.md")
	if err := runner.Parse(flags, args); err != nil {
		return cfg, err
	}
	if cfg.publish && cfg.duration > 30*time.Second {
		return cfg, fmt.Errorf("--duration %v must be at most 30s without a suite", cfg.duration)
	}
	cfg.rows, err = selectRows(all, *only)
	return cfg, err
}

func rowNames(all []row) string {
	var names []string
	for _, r := range all {
		names = append(names, r.name)
	}
	return strings.Join(names, ", ")
}

// selectRows returns the rows that --only names, in the order of the table. A name that no row has
// stands for the rows NAME-*, or if there are none, for *-NAME.
func selectRows(all []row, only string) ([]row, error) {
	switch only {
	case "":
		return all, nil
	case "none":
		return nil, nil
	}

	selected := make(map[string]bool)
	for name := range strings.SplitSeq(only, ",") {
		matches := func(r row) bool { return r.name == name }
		if !slices.ContainsFunc(all, matches) {
			matches = func(r row) bool { return strings.HasPrefix(r.name, name+"-") }
		}
		if !slices.ContainsFunc(all, matches) {
			matches = func(r row) bool { return strings.HasSuffix(r.name, "-"+name) }
		}
		if !slices.ContainsFunc(all, matches) {
			return nil, fmt.Errorf("unknown row %q in --only: must be none, or among %s", name, rowNames(all))
		}

		for _, r := range all {
			selected[r.name] = selected[r.name] || matches(r)
		}
	}
	return slices.DeleteFunc(all, func(r row) bool { return !selected[r.name] }), nil
}

func main() {
	becomeBareSync()
	runner.Main("bench/compare", parseFlags, run)
}

func run(ctx context.Context, cfg config, out io.Writer) (err error) {
	var saved results
	if cfg.publish {
		if saved, err = loadResults(cfg.docs); err != nil {
			return err
		}
		// A page without its markers must fail now, not after the first row.
		if err := writePages(cfg.docs, saved); err != nil || len(cfg.rows) == 0 {
			return err
		}
	}
	s, err := newSession(ctx, cfg, out)
	if err != nil {
		return err
	}
	defer func() {
		err = errors.Join(err, s.stopPair(), s.removePaymentClusters(), s.warmMemory.release(), os.RemoveAll(s.dir))
	}()
	var failures []error
	for _, r := range cfg.rows {
		started := time.Now()
		fmt.Fprintf(out, "%s: %s\n", r.name, r.title)
		res, err := s.measure(ctx, r)
		if ctx.Err() != nil {
			return errors.Join(append(failures, ctx.Err())...) // the row keeps its saved result
		}
		if err != nil {
			fmt.Fprintf(out, "  FAILED: %v\n", err)
			failures = append(failures, fmt.Errorf("%s: %w", r.name, err))
		}
		if r.report != nil {
			r.report(res.Values, out)
		} else if !cfg.publish {
			fmt.Fprintln(out, "  medians:")
			res.Values.print(out)
		}
		for _, t := range r.targets {
			measured, verdict := t.judge(res)
			fmt.Fprintf(out, "  %s %s: %s, %s\n", t.name, t.bound(), measured, verdict)
			if cfg.check && !res.Failed && verdict != holds {
				failures = append(failures, fmt.Errorf("%s: %s is %s, want %s", r.name, t.name, measured, t.bound()))
			}
		}
		fmt.Fprintf(out, "  took %.0f s, in which the host took %d %% of the CPU time\n", time.Since(started).Seconds(), res.StolenPercent)
		if !cfg.publish {
			continue
		}
		saved[cfg.savedName(r)] = res
		if err := errors.Join(saved.save(cfg.docs), writePages(cfg.docs, saved)); err != nil {
			return err
		}
	}
	return errors.Join(failures...)
}
