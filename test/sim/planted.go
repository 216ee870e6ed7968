package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/oncemq/oncemq/test/internal/runner"
)

// failureLine matches the first line of a failed seed's report in either simulation.
var failureLine = regexp.MustCompile(`seed \d+: .*`)

// bug is a planted bug of either simulation, or of a named test.
type bug interface {
	// describe returns the bug's name and its seed limit: one of seeds 1 to maxSeeds must fail.
	describe() (name string, maxSeeds uint64)
	overlay() overlay
	// find runs the simulation with the bug and returns the failure, or "" if it was not detected.
	find(ctx context.Context, cfg config, tmp string) (string, error)
}

func allBugs() (bugs []bug) {
	for _, b := range slices.Concat(replicaBugs, sleepBugs, walBugs, directBugs, flushBugs, freeingBugs) {
		bugs = append(bugs, b)
	}
	for _, b := range testedBugs {
		bugs = append(bugs, b)
	}
	for _, b := range moveBugs {
		bugs = append(bugs, moveBug{b})
	}
	for _, b := range compactionBugs {
		bugs = append(bugs, compactionBug{b})
	}
	for _, b := range keyBugs {
		bugs = append(bugs, keyBug{b})
	}
	for _, b := range topicKeyBugs {
		bugs = append(bugs, topicKeyBug{b})
	}
	for _, b := range transactionBugs {
		bugs = append(bugs, transactionBug{b})
	}
	for _, b := range shareBugs {
		bugs = append(bugs, shareBug{b})
	}
	for _, b := range nodeBugs {
		bugs = append(bugs, b)
	}
	for _, b := range livenessBugs {
		bugs = append(bugs, b)
	}
	for _, b := range yearsBugs {
		bugs = append(bugs, b)
	}
	for _, b := range drillBugs {
		bugs = append(bugs, b)
	}
	for _, b := range shareDrillBugs {
		bugs = append(bugs, shareDrillBug{b})
	}
	for _, b := range orderedDrillBugs {
		bugs = append(bugs, orderedDrillBug{b})
	}
	for _, b := range slowWorkerBugs {
		bugs = append(bugs, slowWorkerBug{b})
	}
	for _, b := range outageBugs {
		bugs = append(bugs, outageBug{b})
	}
	for _, b := range pacingBugs {
		bugs = append(bugs, b)
	}
	for _, b := range slices.Concat(mirrorBugs, takeoverBugs) {
		bugs = append(bugs, b)
	}
	return bugs
}

// runPlanted plants each selected bug in turn, and fails unless all are detected within their seed
// limits.
func runPlanted(ctx context.Context, cfg config, out io.Writer) (err error) {
	tmp, err := os.MkdirTemp("", "sim")
	if err != nil {
		return runner.Exit(2, err)
	}
	defer func() { err = errors.Join(err, os.RemoveAll(tmp)) }()
	planted, missed := 0, 0
	for _, b := range allBugs() {
		name, maxSeeds := b.describe()
		if !strings.Contains(name, cfg.only) {
			continue
		}
		planted++
		failure, err := b.find(ctx, cfg, tmp)
		switch {
		case err != nil && ctx.Err() != nil:
			return runner.Exit(2, fmt.Errorf("planted bug %q: %w", name, err))
		case err != nil: // one outdated bug must not hide the results of the others
			missed++
			failure = fmt.Sprintf("NOT RUN: %v", err)
		case failure == "":
			missed++
			failure = fmt.Sprintf("NOT DETECTED in %d seeds", maxSeeds)
		}
		fmt.Fprintf(out, "%s: %s\n", name, failure)
	}
	switch {
	case planted == 0:
		return runner.Exit(2, fmt.Errorf("--only %q matches no planted bug", cfg.only))
	case missed > 0:
		return errFailed
	}
	return nil
}
