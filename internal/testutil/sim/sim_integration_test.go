//go:build integration

package sim

import (
	"slices"
	"testing"
	"time"
)

// These seeds once found a bug. A seed changes meaning whenever the random draws change, so each
// bug also has a test in its own package; rerunning the seed is cheap.
func TestRegressionSeeds(t *testing.T) {
	for _, row := range []struct {
		seed uint64
		what string
	}{
		{44, "a segment that became active again after a truncation was never rolled"},
		{565, "a read of a pinned prefix file after its release was reported as corruption"},
		{ShareSeeds + 201, "the model counted a learned key that only a follower had applied"},
		{ShareSeeds + 615, "the model overlooked an aborted batch with the clean point inside"},
	} {
		if !report(t, runSeed(t, row.seed, Options{})) {
			t.Log("this seed previously found: " + row.what)
		}
	}
}

// Each scenario runs compacted seeds with only its faults, until one has reached its situations.
func TestCompactionScenarios(t *testing.T) {
	for _, scenario := range []struct {
		faults     []string
		situations []string
	}{
		{[]string{"crash"}, []string{ledAfterEntries, ledAfterPrefix}},
		{[]string{"slowcleaner"}, []string{marksLowered, readsWithheld, restoresAcross}},
	} {
		missing := scenario.situations
		for seed := uint64(10); len(missing) > 0; seed += 10 {
			if seed > 300 {
				t.Fatalf("with the faults %v, no seed reached %q", scenario.faults, missing)
			}
			if sharesKeys(seed) || transacts(seed) { // it needs several partitions
				continue
			}
			r := runSeed(t, seed, Options{Change: func(s *Swarm) {
				s.Keep(scenario.faults)
				s.Partitions, s.Rules, s.Safety, s.MaxDowntime = 1, 0, 10*time.Second, 3*time.Second
				s.Settings.Compaction.DeleteRetention = 200 * time.Millisecond
			}})
			if !report(t, r) {
				return
			}
			missing = slices.DeleteFunc(missing, func(situation string) bool { return r.Counts[situation] > 0 })
		}
	}
}

// A run must depend only on its seed, or a failure could not be reproduced.
func TestSeedReplays(t *testing.T) {
	seeds := []uint64{ShareSeeds + 1}
	for i := range *replays {
		seeds = append(seeds, 1000+i)
	}

	for _, seed := range seeds {
		first, second := runSeed(t, seed, Options{}), runSeed(t, seed, Options{})
		if first.Hash != second.Hash || first.Steps != second.Steps {
			t.Errorf("seed %d: %d events with hash %x, and %d with hash %x", seed, first.Steps, first.Hash, second.Steps, second.Hash)
		}
	}
}
