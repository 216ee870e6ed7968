//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/tools/verify"
	"github.com/oncemq/oncemq/internal/tools/verify/history"
	"github.com/oncemq/oncemq/internal/tools/verify/workload"
)

const (
	// A run of verify is stopped after the last fault. Its duration only has to be longer than that,
	// and limits its rate to workload.MaxRecords in that time.
	verifyRate, maxLoadDuration = 130, time.Hour
	// progressRecords is the number of records by which a workload counts as running.
	progressRecords = 30
)

var errLost = errors.New("acknowledged records are lost")

// verifyWorkloads has the modes of `oncemq verify`, each with a topic of its own.
var verifyWorkloads = []verify.Options{
	{Options: onTopic("plain")},
	{Options: onTopic("keys"), Keys: true},
	{Options: onTopic("transactions"), Transactions: true},
	{Options: onTopic("shares"), ShareGroups: true},
}

func onTopic(name string) workload.Options {
	return workload.Options{Topic: workload.Topic{Name: name, Partitions: 2}}
}

// load is the running workloads.
type load struct {
	cluster   *cluster
	compacted *compacted
	large     *large
	counters  map[string]*atomic.Int64 // of records, by what they count
}

// underLoad calls faults while the given workloads and those of two more topics are running. It
// then stops them, and returns what their checkers have found. They also check after a failure,
// because a lost record says more than its first symptom.
func (c *cluster) underLoad(ctx context.Context, workloads []verify.Options, faults func(context.Context, *load) error) error {
	if err := brokerproc.EnableTransactions(ctx, c.brokers.Addrs()...); err != nil {
		return err
	}
	compacted, err := newCompacted(ctx, c)
	if err != nil {
		return err
	}
	large, err := newLarge(ctx, c)
	if err != nil {
		return err
	}
	l := &load{cluster: c, compacted: compacted, large: large, counters: map[string]*atomic.Int64{
		"acknowledged in topic " + compactedTopic: &compacted.acknowledged,
		"acknowledged in topic " + largeTopic:     &large.acknowledged,
	}}

	ctx, abort := context.WithCancelCause(ctx)
	defer abort(nil)

	// A workload that ends early also ends the faults, which would otherwise wait for its progress.
	loading, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	var running sync.WaitGroup
	results := make(chan error, len(workloads)+2)
	start := func(topic string, run func() error) {
		running.Go(func() {
			if err := run(); err != nil {
				results <- fmt.Errorf("%s: %w", topic, err)
			}
			stop(fmt.Errorf("the workload of topic %s has ended", topic))
		})
	}
	start(compactedTopic, func() error { return compacted.run(ctx, loading) })
	start(largeTopic, func() error { return large.run(ctx, loading) })
	for _, o := range workloads {
		progress := new(workload.Progress)
		l.counters["acknowledged in topic "+o.Topic.Name] = &progress.Acknowledged
		if o.ShareGroups {
			l.counters["delivered to the share group"] = &progress.Read
		}
		start(o.Topic.Name, func() error { return c.verify(ctx, loading, o, progress) })
	}

	if err = l.awaitProgress(loading); err == nil {
		err = faults(loading, l)
	}
	if loading.Err() != nil {
		err = context.Cause(loading)
	}
	if err != nil {
		c.logf("stopping the load: %v", err)
	}
	if c.Err() != nil {
		abort(errors.New("not checked, because a node is down"))
	}

	stop(nil)
	running.Wait()
	close(results)
	for result := range results {
		err = errors.Join(err, result)
	}
	return err
}

// awaitProgress waits until each workload has handled more records. It then checks the
// compacted and the large topic, in which later records or retention would hide a loss.
func (l *load) awaitProgress(ctx context.Context) error {
	before := map[string]int64{}
	for what, count := range l.counters {
		before[what] = count.Load()
	}
	err := l.cluster.Await(ctx, "progress", func(ctx context.Context) error {
		for what, count := range l.counters {
			if n := count.Load() - before[what]; n < progressRecords {
				return fmt.Errorf("only %d records were %s", n, what)
			}
		}
		return nil
	})
	if err != nil {
		return err
	}

	if _, err = l.compacted.check(ctx); err != nil {
		return err
	}
	return l.large.check(ctx)
}

// verify runs a workload of `oncemq verify` until loading ends, and fails unless it passes.
func (c *cluster) verify(ctx, loading context.Context, o verify.Options, progress *workload.Progress) error {
	o.Brokers = c.brokers.Addrs()
	o.KeepTopic = true
	o.Duration = maxLoadDuration
	o.Rate = verifyRate
	o.Timeout = waitTimeout
	o.Seed = c.Seed
	o.Logf = func(format string, args ...any) { c.logf(o.Topic.Name+": "+format, args...) }
	r, err := verify.Run(ctx, loading, o, progress)
	if err != nil {
		return err
	}

	summary := fmt.Sprintf("%d records acknowledged, %d lost", r.Acknowledged, r.Violations[history.Lost])
	switch {
	case o.Keys:
		summary += fmt.Sprintf(", %d of them duplicates", r.Repeats)
	case o.Transactions:
		summary += fmt.Sprintf(", %d commits, %d aborts", r.Transactions.CommittedNew+r.Transactions.CommittedOld, r.Transactions.Aborted)
	case o.ShareGroups:
		summary += fmt.Sprintf(", %d accepted, %d dead letters", r.ShareGroups.Accepted, r.ShareGroups.Rejected+r.ShareGroups.Exhausted)
	}
	o.Logf("%s", summary)
	return verdict(r)
}

// verdict returns an error unless a report proves that all guarantees have held.
func verdict(r *verify.Report) (err error) {
	if r.Violations[history.Lost] > 0 {
		err = errLost
	}
	if len(r.Violations) > 0 {
		err = errors.Join(err, fmt.Errorf("violations %v, such as %q", r.Violations, r.Evidence))
	}
	for _, check := range r.KeyChecks {
		if check.Result != verify.CheckPassed {
			err = errors.Join(err, fmt.Errorf("check %s: %s: %s", check.Name, check.Result, check.Text))
		}
	}
	for _, reason := range r.Inconclusive {
		err = errors.Join(err, fmt.Errorf("inconclusive: %s", reason))
	}
	return err
}
