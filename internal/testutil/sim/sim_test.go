package sim

import (
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/cryptotest"
	"testing/synctest"
	"time"
)

var (
	seeds   = flag.Int("sim.seeds", 3, "how many seeds TestSeeds runs")
	from    = flag.Uint64("sim.from", 1, "the first seed of TestSeeds")
	length  = flag.Duration("sim.time", 0, "run seeds for so long instead of counting them")
	figures = flag.String("sim.figures", "", "a file for the figures of TestSeeds, as JSON")
	replays = flag.Uint64("sim.replays", 1, "how many seeds TestSeedReplays runs twice")
	keep    = flag.String("sim.keep", "", "leave only these kinds of faults, as the swarm names them, with commas between them")
	hashes  = flag.Bool("sim.hashes", false, "print the hash of each seed's history")
	verbose = flag.Bool("sim.verbose", false, "print each event of a seed")
)

// runSeed runs one seed in a bubble, with deterministic randomness for Raft.
func runSeed(t *testing.T, seed uint64, o Options) (r *Result) {
	t.Helper()
	t.Run(fmt.Sprintf("seed=%d", seed), func(t *testing.T) {
		cryptotest.SetGlobalRandom(t, seed)
		synctest.Test(t, func(t *testing.T) { r = Run(seed, o) })
	})
	return r
}

func options() Options {
	o := Options{}
	if *verbose {
		o.Trace = os.Stdout
	}
	if *keep != "" {
		o.Change = func(s *Swarm) { s.Keep(strings.Split(*keep, ",")) }
	}
	return o
}

// report fails the test if the seed has found something.
func report(t *testing.T, r *Result) bool {
	t.Helper()
	if len(r.Faults) == 0 {
		return true
	}
	t.Errorf("seed %d: %s\nswarm: %v\nlast events:\n%s\nreplay: go test ./internal/testutil/sim -run TestSeeds -sim.seeds 1 -sim.from %d",
		r.Seed, strings.Join(r.Faults, "\n"), r.Swarm, strings.Join(r.Tail, "\n"), r.Seed)
	return false
}

func TestSeeds(t *testing.T) {
	began := time.Now()
	sum := Result{Counts: map[string]int{}}
	ran := 0
	for seed := *from; *length > 0 && time.Since(began) < *length || *length == 0 && ran < *seeds; seed++ {
		r := runSeed(t, seed, options())
		ran++
		if *hashes {
			fmt.Printf("seed %d: %d events, hash %016x\n", seed, r.Steps, r.Hash)
		}
		if !report(t, r) {
			return
		}
		for what, n := range r.Counts {
			sum.Counts[what] += n
		}
		sum.Steps, sum.Virtual = sum.Steps+r.Steps, sum.Virtual+r.Virtual
	}
	sum.Counts["seeds"], sum.Counts["events"], sum.Counts["virtual seconds"] = ran, sum.Steps, int(sum.Virtual.Seconds())
	if *figures != "" {
		text, err := json.Marshal(sum.Counts)
		if err = errors.Join(err, os.WriteFile(*figures, text, 0o644)); err != nil {
			t.Fatal(err)
		}
	}
	t.Logf("%d seeds from %d: %d events, %v of virtual time", ran, *from, sum.Steps, sum.Virtual.Round(time.Second))
	for _, what := range slices.Sorted(maps.Keys(sum.Counts)) {
		t.Logf("%9d %s", sum.Counts[what], what)
	}
}

// Seeds that have found something once. A seed means something else whenever what it draws changes, so what was found has a test
// of its own in the package at fault; a row costs little and looks again.
func TestFoundBefore(t *testing.T) {
	for _, row := range []struct {
		seed uint64
		what string
	}{
		{44, "the end of a segment that became active again, since what was behind it was cut off, was never asked for"},
	} {
		if !report(t, runSeed(t, row.seed, Options{})) {
			t.Log("the same seed has found before: " + row.what)
		}
	}
}

// A seed is a function of nothing but itself: else a finding could not be looked at again.
func TestSeedReplays(t *testing.T) {
	for seed := range *replays {
		first, second := runSeed(t, 1000+seed, Options{}), runSeed(t, 1000+seed, Options{})
		if first.Hash != second.Hash || first.Steps != second.Steps {
			t.Errorf("seed %d: %d events with hash %x, and %d with hash %x", 1000+seed, first.Steps, first.Hash, second.Steps, second.Hash)
		}
	}
}
