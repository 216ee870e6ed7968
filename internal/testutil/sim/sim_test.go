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

	"github.com/oncemq/oncemq/internal/testutil/testsize"
)

var (
	seeds        = flag.Int("sim.seeds", testsize.Pick(2, 3), "number of seeds that TestSeeds runs")
	from         = flag.Uint64("sim.from", 1, "first seed of TestSeeds")
	length       = flag.Duration("sim.time", 0, "run seeds for this long instead of a fixed number")
	countersFile = flag.String("sim.counters", "", "file to which TestSeeds writes its counters as JSON")
	replays      = flag.Uint64("sim.replays", 2,
		"number of seeds that TestSeedReplays runs twice")
	keep         = flag.String("sim.keep", "", "comma-separated kinds of faults to keep, as the swarm names them")
	moving       = flag.Bool("sim.moving", false, "skip the seeds whose replicas never move")
	compacted    = flag.Bool("sim.compacted", false, "skip the seeds without log compaction")
	keys         = flag.Bool("sim.keys", false, "skip the seeds without idempotency keys")
	topicScope   = flag.Bool("sim.topic", false, "skip the seeds without dedup.scope=topic")
	transactions = flag.Bool("sim.transactions", false, "skip the seeds without transactions")
	hashes       = flag.Bool("sim.hashes", false, "print the hash of each seed's history")
	verbose      = flag.Bool("sim.verbose", false, "print each event of a seed")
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

// report fails the test if the run found a violation.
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
		if ran++; *moving && !movesReplicas(seed) || *compacted && !compacts(seed) || *keys && !deduplicates(seed) || *topicScope && !sharesKeys(seed) ||
			*transactions && !transacts(seed) {
			continue
		}
		r := runSeed(t, seed, options())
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
	if *countersFile != "" {
		text, err := json.Marshal(sum.Counts)
		if err = errors.Join(err, os.WriteFile(*countersFile, text, 0o644)); err != nil {
			t.Fatal(err)
		}
	}
	t.Logf("%d seeds from %d: %d events, %v of virtual time", ran, *from, sum.Steps, sum.Virtual.Round(time.Second))
	for _, what := range slices.Sorted(maps.Keys(sum.Counts)) {
		t.Logf("%9d %s", sum.Counts[what], what)
	}
}
