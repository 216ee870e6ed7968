// Command sim runs seeds of the replica simulation (internal/testutil/sim) and prints their
// counters. With --planted, it checks that the simulations detect deliberate bugs.
//
//	go run ./test/sim --seeds 5000 --from 1
//	go run ./test/sim --time 8m                # run for 8 minutes, and at least 200 seeds
//	go run ./test/sim --planted                # each bug must be detected within its seed limit
//	go run ./test/sim --planted --only nodes:  # only the whole-node simulation (test/nodesim)
//
// A run of the replica simulation depends only on its seed and the source, and a failure report
// includes the command to replay it. Seeds run in parallel processes, ten per process. Each
// run ends with further seeds above 1,000,000, which have share groups: 3 for every 20 others.
//
// The exit status is 1 if a seed fails, a run of 200 or more seeds misses a required situation, or
// a planted bug is not detected. It is 2 if the check could not run.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/sim"
	"github.com/oncemq/oncemq/test/internal/runner"
)

const (
	// chunkSize is the number of seeds that one process runs.
	chunkSize = 10
	// coverageSeeds is the number of seeds that must reach every situation in sim.Sometimes.
	coverageSeeds = 200
	// shareSeedsPercent is the number of seeds with share groups for every 100 others.
	shareSeedsPercent = 15
)

// The packages of the two simulations.
const (
	replicaSim = "github.com/oncemq/oncemq/internal/testutil/sim"
	nodeSim    = "github.com/oncemq/oncemq/test/nodesim"
)

// errFailed reports that the check ran and failed.
var errFailed = errors.New("simulation check failed")

// config holds the command-line flags.
type config struct {
	seeds, from uint64
	time        time.Duration
	parallel    int
	planted     bool
	only        string
}

func parseFlags(args []string) (config, error) {
	var cfg config
	flags := flag.NewFlagSet("sim", flag.ContinueOnError)
	flags.Uint64Var(&cfg.seeds, "seeds", coverageSeeds, "minimum number of seeds, rounded up to a multiple of 10")
	flags.Uint64Var(&cfg.from, "from", 1, "first seed")
	flags.DurationVar(&cfg.time, "time", 0, "keep starting seeds until this much time has passed")
	flags.IntVar(&cfg.parallel, "parallel", runtime.NumCPU(), "number of concurrent processes, at least 1")
	flags.BoolVar(&cfg.planted, "planted", false, "plant bugs one at a time and require that each is detected")
	flags.StringVar(&cfg.only, "only", "", "with --planted, run only the bugs whose name contains this text")
	if err := flags.Parse(args); err != nil {
		return cfg, err
	}
	if cfg.parallel < 1 {
		return cfg, fmt.Errorf("invalid value %d for --parallel: must be at least 1", cfg.parallel)
	}
	if flags.NArg() > 0 {
		return cfg, fmt.Errorf("unexpected arguments %q", flags.Args())
	}
	return cfg, nil
}

func main() {
	runner.Main("sim", parseFlags, func(ctx context.Context, cfg config, out io.Writer) error {
		if cfg.planted {
			return runPlanted(ctx, cfg, out)
		}
		return runSeeds(ctx, cfg, out)
	})
}

// runSeeds builds the replica simulation, runs the seeds and prints the summed counters.
func runSeeds(ctx context.Context, cfg config, out io.Writer) (err error) {
	tmp, err := os.MkdirTemp("", "sim")
	if err != nil {
		return runner.Exit(2, err)
	}
	defer func() { err = errors.Join(err, os.RemoveAll(tmp)) }()
	binary := filepath.Join(tmp, "sim.test")
	if err := build(ctx, replicaSim, binary); err != nil {
		return runner.Exit(2, err)
	}
	start := time.Now()
	p := &seedPool{binary: binary, dir: tmp, next: cfg.from, counts: map[string]int{}}
	p.more = func(started uint64) bool { return started < cfg.seeds || time.Since(start) < cfg.time }
	p.run(ctx, cfg.parallel)

	ran := uint64(p.counts["seeds"])
	p.next = sim.ShareSeeds + cfg.from
	p.more = func(started uint64) bool { return started < ran*shareSeedsPercent/100 }
	p.run(ctx, cfg.parallel)
	if p.failure != "" {
		fmt.Fprintln(out, p.failure)
		return errFailed
	}
	for _, name := range slices.Sorted(maps.Keys(p.counts)) {
		fmt.Fprintf(out, "%12d %s\n", p.counts[name], name)
	}
	fmt.Fprintf(out, "%d seeds passed, starting at the seeds %d and %d, in %v\n",
		p.counts["seeds"], cfg.from, sim.ShareSeeds+cfg.from, time.Since(start).Round(time.Second))
	if err := ctx.Err(); err != nil {
		return err
	}
	return p.checkCoverage(ran, out)
}

// checkCoverage fails if coverageSeeds or more seeds never reached a situation in sim.Sometimes,
// which would leave that situation untested.
func (p *seedPool) checkCoverage(seeds uint64, out io.Writer) error {
	if seeds < coverageSeeds {
		return nil
	}

	var err error
	for _, name := range sim.Sometimes {
		if p.counts[name] == 0 {
			fmt.Fprintf(out, "situation never reached: %s\n", name)
			err = errFailed
		}
	}
	return err
}

// build compiles a simulation or another package's tests, including the long ones.
func build(ctx context.Context, simulation, binary string, flags ...string) error {
	args := slices.Concat([]string{"test", "-c", "-vet=off", "-tags", "integration", "-o", binary}, flags, []string{simulation})
	if text, err := exec.CommandContext(ctx, "go", args...).CombinedOutput(); err != nil {
		return fmt.Errorf("build simulation: %w\n%s", err, text)
	}
	return nil
}

// seedPool runs consecutive seeds in parallel processes and stops at the first failure.
type seedPool struct {
	binary, dir string
	flags       []string                  // further flags of the simulation
	more        func(started uint64) bool // reports whether to start more seeds

	mu      sync.Mutex
	first   uint64
	next    uint64 // next seed to start
	counts  map[string]int
	failure string // output of the first process that failed
}

func (p *seedPool) run(ctx context.Context, parallel int) {
	p.first = p.next
	var workers sync.WaitGroup
	for range parallel {
		workers.Go(func() {
			for {
				from, ok := p.take()
				if !ok || ctx.Err() != nil {
					return
				}
				p.runChunk(ctx, from)
			}
		})
	}
	workers.Wait()
}

// take returns the first seed of the next chunk, or false if the run is over.
func (p *seedPool) take() (from uint64, ok bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.failure != "" || !p.more(p.next-p.first) {
		return 0, false
	}
	from = p.next
	p.next += chunkSize
	return from, true
}

func (p *seedPool) runChunk(ctx context.Context, from uint64) {
	countersFile := filepath.Join(p.dir, fmt.Sprint(from))
	cmd := exec.CommandContext(ctx, p.binary, "-test.run", "^TestSeeds$", "-test.timeout", "20m",
		"-sim.seeds", fmt.Sprint(chunkSize), "-sim.from", fmt.Sprint(from), "-sim.counters", countersFile)
	cmd.Args = append(cmd.Args, p.flags...)
	text, err := cmd.CombinedOutput()
	counts := map[string]int{}
	if err == nil {
		var content []byte
		if content, err = os.ReadFile(countersFile); err == nil {
			err = errors.Join(json.Unmarshal(content, &counts), os.Remove(countersFile))
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case err == nil:
		for name, n := range counts {
			p.counts[name] += n
		}
	case ctx.Err() == nil && p.failure == "":
		p.failure = fmt.Sprintf("%s%v", text, err)
	}
}
