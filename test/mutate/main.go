// Command mutate runs mutation testing: it changes one expression of a package at a time and
// requires a test of that package to fail. A surviving mutant means a missing test or redundant
// code.
//
//	go run ./test/mutate [packages]  # default: ./internal/replication/dedupe ./internal/kafka/batch
//	go run ./test/mutate --sample 60 --only '/(open|repair|scan)\.go:' ./internal/storage/seglog
//
// The mutations (find.go):
//
//	==, !=            swapped
//	<, <=, >, >=      boundary changed, and direction reversed
//	&&, ||, !x        && and || swapped, !x to x
//	other conditions  negated
//	min, max          swapped
//	x + 1, x - 1      to x + 0, and sign flipped
//	x++, x--          swapped, except in a loop's post statement
//
// Mutants are compiled with go test -overlay, so the source tree is never modified. Tests run with
// -short, the quick ones first. A mutant is killed if a test fails or panics, or if the tests use
// more than twice their usual CPU time, which indicates an endless loop. Memory is limited too.
// Mutants that do not compile are only counted.
//
// Mutants that behave like the original are listed with a reason in equivalent.txt (equivalent.go).
// An entry that matches no mutant, or whose mutant is killed, is an error.
//
// The default packages take minutes in all. Packages with slower tests take seconds per mutant:
// --only selects files, functions or mutations, and --sample takes a random subset of the selection
// across all packages. Survivors are printed with file and line. The status is 1 if there are any,
// and 2 if the check could not run.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"regexp"
	"runtime"
	"slices"
	"time"

	"github.com/oncemq/oncemq/test/internal/runner"
)

// errSurvived means that the check ran and failed.
var errSurvived = errors.New("not every mutant is killed or equivalent")

// equivalentFile lists the equivalent mutants. The path is relative to the module root.
const equivalentFile = "test/mutate/equivalent.txt"

// config holds the flags.
type config struct {
	packages []string
	run      string         // as in go test; empty: all tests
	only     *regexp.Regexp // selects mutants; nil: all
	sample   int            // number of mutants; 0: all
	seed     uint64
	parallel int
	list     bool
}

func parseFlags(args []string) (config, error) {
	var cfg config
	flags := flag.NewFlagSet("mutate", flag.ContinueOnError)
	flags.StringVar(&cfg.run, "run", "", "run only the tests that match this regular expression, as in go test (default: all)")
	only := flags.String("only", "", "test only the mutants whose --list line matches this regular expression")
	flags.IntVar(&cfg.sample, "sample", 0, "test only this many randomly chosen mutants (default: all)")
	flags.Uint64Var(&cfg.seed, "seed", 0, "random seed for --sample (default: generated and printed)")
	flags.IntVar(&cfg.parallel, "parallel", runtime.NumCPU(), "concurrent mutants, at least 1")
	flags.BoolVar(&cfg.list, "list", false, "list the mutants without testing them")
	if err := flags.Parse(args); err != nil {
		return cfg, err
	}
	if cfg.parallel < 1 {
		return cfg, fmt.Errorf("--parallel %d is below 1", cfg.parallel)
	}
	if cfg.sample < 0 {
		return cfg, fmt.Errorf("--sample %d is below 0", cfg.sample)
	}
	if cfg.seed == 0 {
		cfg.seed = uint64(time.Now().UnixNano())
	}
	if *only != "" {
		var err error
		if cfg.only, err = regexp.Compile(*only); err != nil {
			return cfg, fmt.Errorf("invalid --only: %w", err)
		}
	}
	if cfg.packages = flags.Args(); len(cfg.packages) == 0 {
		cfg.packages = []string{"./internal/replication/dedupe", "./internal/kafka/batch"}
	}
	return cfg, nil
}

func main() {
	runner.Main("mutate", parseFlags, func(ctx context.Context, cfg config, out io.Writer) error {
		err := run(ctx, cfg, out)
		switch {
		case errors.Is(err, errSurvived):
			return fmt.Errorf("FAILED: %w", err)
		case err != nil:
			return runner.Exit(2, err)
		}
		return nil
	})
}

func run(ctx context.Context, cfg config, out io.Writer) error {
	root, packages, err := load(ctx, cfg.packages)
	if err != nil {
		return err
	}
	equivalents, err := readEquivalents(root + "/" + equivalentFile)
	if err != nil {
		return err
	}
	passed := true
	byPackage := make([][]*mutant, len(packages))
	for i, p := range packages {
		mutants, err := p.mutants()
		if err != nil {
			return err
		}
		for _, e := range match(equivalents, p.name, mutants) {
			passed = false
			fmt.Fprintf(out, "%s:%d: matches no mutant: %s\n", equivalentFile, e.line, e.key)
		}
		byPackage[i] = filter(mutants, cfg.only)
	}
	total := len(slices.Concat(byPackage...))
	if total == 0 {
		return errors.New("no mutants selected")
	}
	if cfg.sample > 0 {
		sampleMutants(byPackage, cfg.sample, cfg.seed)
		fmt.Fprintf(out, "%d of %d mutants, seed %d\n", min(cfg.sample, total), total, cfg.seed)
	}
	for i, p := range packages {
		if cfg.list {
			for _, m := range byPackage[i] {
				fmt.Fprintln(out, m)
			}
			continue
		}
		if len(byPackage[i]) == 0 {
			continue
		}
		start := time.Now()
		counts, err := try(ctx, cfg, p, byPackage[i], out)
		if err != nil {
			return err
		}
		passed = passed && counts[survived]+counts[wronglyEquivalent] == 0
		fmt.Fprintf(out, "%s: %d mutants: %d killed by a test, %d by the time limit, %d equivalent, %d do not compile, "+
			"%d survived, %d wrongly listed as equivalent; %.0f s\n", p.name, len(byPackage[i]), counts[killed], counts[timedOut],
			counts[equal], counts[uncompiled], counts[survived], counts[wronglyEquivalent], time.Since(start).Seconds())
	}
	if !passed {
		return errSurvived
	}
	return nil
}

// filter returns the mutants whose line matches only, or all if only is nil.
func filter(mutants []*mutant, only *regexp.Regexp) []*mutant {
	return slices.DeleteFunc(mutants, func(m *mutant) bool { return only != nil && !only.MatchString(m.String()) })
}

// sampleMutants keeps n random mutants across all packages, in their original order.
func sampleMutants(byPackage [][]*mutant, n int, seed uint64) {
	all := slices.Concat(byPackage...)
	rng := rand.New(rand.NewPCG(seed, 0))
	kept := map[*mutant]bool{}
	for _, i := range rng.Perm(len(all))[:min(n, len(all))] {
		kept[all[i]] = true
	}
	for i, mutants := range byPackage {
		byPackage[i] = slices.DeleteFunc(mutants, func(m *mutant) bool { return !kept[m] })
	}
}
