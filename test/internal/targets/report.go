// Package targets is what the benchmarks of single features share: verdicts on their targets, and the
// comparison of topics without the feature with a build from before it.
package targets

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"
)

// WaitTimeout limits each wait for a state of a broker.
const WaitTimeout = 5 * time.Minute

// Report prints results and remembers the missed targets.
type Report struct {
	Out    io.Writer
	missed []string
}

// Add prints a result with its target, and notes a miss.
func (r *Report) Add(met bool, name, target, format string, args ...any) {
	verdict := "met"
	if !met {
		verdict, r.missed = "MISSED", append(r.missed, name)
	}
	fmt.Fprintf(r.Out, "%s: %s; target %s: %s\n", name, fmt.Sprintf(format, args...), target, verdict)
}

// Err returns an error that names the missed targets, or nil.
func (r *Report) Err() error {
	if len(r.missed) == 0 {
		return nil
	}
	return fmt.Errorf("missed targets: %s", strings.Join(r.missed, "; "))
}

// Median returns the median of at least one value.
func Median(values []float64) float64 {
	sorted := slices.Sorted(slices.Values(values))
	return (sorted[(len(sorted)-1)/2] + sorted[len(sorted)/2]) / 2
}

// Await polls a condition until it holds or fails, for at most WaitTimeout.
func Await(ctx context.Context, what string, interval time.Duration, holds func() (bool, error)) error {
	ctx, cancel := context.WithTimeout(ctx, WaitTimeout)
	defer cancel()
	for {
		if done, err := holds(); done || err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("wait for %s: %w", what, ctx.Err())
		case <-time.After(interval):
		}
	}
}
