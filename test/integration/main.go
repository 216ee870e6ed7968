// Command integration runs the tests to which the build tag integration makes a difference. The
// others would only repeat `go test ./...`.
//
//	go run ./test/integration                      # run them
//	go run ./test/integration --print              # print the commands instead
//	go run ./test/integration --except test/lint   # leave out a package
//
// The tag makes a difference to a test that is in a file with the tag, and to one that uses
// testsize, also through a helper. Go's test cache applies, except to packages whose tests start
// other programs, because Go cannot know when such a program or its input has changed.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os/exec"
	"runtime"
	"slices"
	"strings"
	"sync"

	"github.com/oncemq/oncemq/test/internal/runner"
)

// config holds the flags.
type config struct {
	except []string
	print  bool
}

func parseFlags(args []string) (cfg config, err error) {
	flags := flag.NewFlagSet("integration", flag.ContinueOnError)
	except := flags.String("except", "", "comma-separated directories of packages to leave out")
	flags.BoolVar(&cfg.print, "print", false, "print the commands instead of running them")
	err = runner.Parse(flags, args)
	cfg.except = strings.Split(*except, ",")
	return cfg, err
}

func main() { runner.Main("integration", parseFlags, run) }

func run(ctx context.Context, cfg config, out io.Writer) error {
	packages, err := listPackages(ctx, ".")
	if err != nil {
		return err
	}
	commands, err := plan(packages, cfg.except)
	if err != nil {
		return err
	}

	if cfg.print {
		for _, args := range commands {
			fmt.Fprintln(out, "go", strings.Join(args, " "))
		}
		return nil
	}
	return runAll(ctx, commands, out)
}

// plan returns the arguments of one go command for each package that has tests to run. The packages
// that start programs come first, because the slowest are among them.
func plan(packages map[string]*goPackage, except []string) ([][]string, error) {
	var uncached, cached [][]string
	for _, p := range sortedPackages(packages) {
		if slices.Contains(except, p.relativeDir()) {
			continue
		}
		tests, err := affectedTests(p)
		if err != nil {
			return nil, err
		}
		if len(tests) == 0 {
			continue
		}

		args := []string{"test", "./" + p.relativeDir(), "-vet=off", "-tags", "integration", "-timeout", "30m",
			"-run", "^(" + strings.Join(tests, "|") + ")$"}
		if p.startsPrograms(packages) {
			uncached = append(uncached, append(args, "-count", "1"))
		} else {
			cached = append(cached, args)
		}
	}

	if len(uncached)+len(cached) == 0 {
		return nil, errors.New("found no test to run")
	}
	return append(uncached, cached...), nil
}

// runAll runs one command for each CPU at a time, and continues after a failure, as `go test` does.
func runAll(ctx context.Context, commands [][]string, out io.Writer) error {
	var (
		running sync.WaitGroup
		slots   = make(chan struct{}, runtime.GOMAXPROCS(0))

		mu       sync.Mutex // guards out and failures
		failures []error
	)
	for _, args := range commands {
		slots <- struct{}{}
		running.Go(func() {
			output, err := exec.CommandContext(ctx, "go", args...).CombinedOutput()
			<-slots

			mu.Lock()
			defer mu.Unlock()
			fmt.Fprintf(out, "%s", output)
			if err != nil {
				failures = append(failures, fmt.Errorf("test %s: %w", args[1], err))
			}
		})
	}
	running.Wait()
	return errors.Join(failures...)
}
