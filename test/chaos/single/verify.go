package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/oncemq/oncemq/internal/tools/verify/history"
)

var errInconclusive = errors.New("inconclusive")

// verify restarts the broker gracefully, reads the log back, checks it and prints the results.
func (c *chaosTest) verify(ctx context.Context) error {
	if err := c.Stop(ctx); err != nil {
		return err
	}
	if err := c.startReady(ctx); err != nil {
		return err
	}

	// The last retries come first, so that the log shows any duplicate that they cause.
	if err := c.fault.confirm(ctx); err != nil {
		return err
	}
	if err := c.ReadBack(ctx); err != nil {
		return err
	}
	result := c.Check()

	missing := c.fault.report()
	c.printTotals(result)

	switch {
	case !result.OK():
		return errors.New("history check failed")
	case len(missing) > 0 && c.Err() == nil: // a violation ends the faults early
		return fmt.Errorf("%w:\n  %s", errInconclusive, strings.Join(missing, "\n  "))
	}
	return nil
}

func (c *chaosTest) printTotals(result history.Result) {
	if p := c.pool; p != nil {
		fmt.Fprintf(c.Out, "raw producers: batches %d, records %d, resent %d, retriable errors %d, "+
			"retries after expiry %d, producer IDs %d\n",
			p.Batches.Load(), p.Records.Load(), p.Resent.Load(), p.Retriable.Load(), p.Late.Load(), p.IDs())
	}

	median, longest := c.startups()
	fmt.Fprintf(c.Out, "startup time p50 %v max %v, seed %d\n", rounded(median), rounded(longest), c.cfg.seed)
	fmt.Fprintln(c.Out, result)
}

func rounded(d time.Duration) time.Duration { return d.Round(100 * time.Microsecond) }
