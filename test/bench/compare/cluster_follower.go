//go:build linux

package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/tools/bench"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
	"github.com/oncemq/oncemq/test/internal/runner"
)

// The phases of the suite follower, and their own measures.
const (
	whileFrozen, whileSlow, whileStopped = "frozen", "slow disk", "stopped"
	afterFrozen, afterSlow, afterStopped = "resumed", "disk restored", "back from far behind"
	whileLeading                         = "leads"

	worstSecond, longestGap, electionTime = "worst second, MiB/s", "longest gap, ms", "election, ms"
)

// The healthy and slow-disk measurements last durationsPerInterval times --duration.
const durationsPerInterval = 4

// followerRun is a run of the suite follower. The follower is the partition's preferred replica, so
// that ElectLeaders can make it the leader.
type followerRun struct {
	replicated
	frozenSeconds, syncMillis, behindMiB int

	follower int
	rate     float64 // bytes per second
}

// followerRows tests at full size that a slow or returning follower does not slow its partition
// down, and that transferring leadership to it does not make the partition unwritable
// (redpanda-data/redpanda issues 9718, 30815 and 2592). It needs strace and about five minutes.
func followerRows(flags *flag.FlagSet) []row {
	t := &followerRun{replicated: replicated{partitions: 1}}
	t.defineLoad(flags)
	runner.Between(flags, &t.frozenSeconds, "frozen", 60, 1, 3600, "seconds for which the follower is frozen")
	runner.Between(flags, &t.syncMillis, "sync", 8000, 1, 600_000, "milliseconds for each fdatasync (of at most 8 MiB) on the slow disk")
	runner.Between(flags, &t.behindMiB, "behind", 2048, 1, 1<<20, "lag in MiB when the follower returns")
	const unavailableMax = 5000
	targets := []target{
		atMost("frozen: p99", pairedRatio(p99, whileFrozen, healthy), 2, "× healthy"),
		atMost("slow disk: p99", pairedRatio(p99, whileSlow, healthy), 2, "× healthy"),
		atMost("election while behind", medianOf(afterStopped, electionTime), unavailableMax, "ms"),
		atMost("election when caught up", medianOf(whileLeading, electionTime), unavailableMax, "ms"),
	}
	for _, phase := range []string{whileFrozen, afterFrozen, whileSlow, afterSlow, whileStopped, afterStopped, whileLeading} {
		worst := func(v values) float64 { return v.median(phase, worstSecond) / v.median(healthy, throughput) }
		targets = append(targets, atLeast(phase+": worst second", worst, 0.5, "× healthy"),
			atMost(phase+": longest gap", medianOf(phase, longestGap), unavailableMax, "ms"))
	}
	// Leadership moves only on request, and a replica leaves the ISR after one second of lag.
	measure := t.underLoad(t.run, "auto.leader.rebalance.enable=false", "replica.lag.time.max.ms=1000")
	return []row{{name: "follower", title: "one partition at half its peak rate, with a struggling follower", measure: measure, targets: targets}}
}

func (t *followerRun) run(ctx context.Context) error {
	if _, err := exec.LookPath("strace"); err != nil {
		return fmt.Errorf("strace is needed to slow the disk down: %w", err)
	}
	if err := t.baseline(ctx); err != nil {
		return err
	}
	for _, scenario := range []func(context.Context) error{t.frozen, t.deleteRecords, t.slowDisk, t.deleteRecords, t.farBehind, t.leads} {
		if err := t.runScenario(ctx, scenario); err != nil {
			return err
		}
	}
	return nil
}

// baseline turns the preferred replica into a follower, finds the peak throughput, and measures the
// healthy cluster at half of it.
func (t *followerRun) baseline(ctx context.Context) error {
	if err := t.settle(ctx, noNode); err != nil {
		return err
	}
	part, err := t.partition()
	if err != nil {
		return err
	}
	t.follower = int(part.Replicas[0]) - 1
	if err := errors.Join(t.nodes.Node(t.follower).Kill(), t.settle(ctx, t.follower), t.awaitInSync(ctx, false)); err != nil {
		return err
	}
	if err := errors.Join(t.restart(ctx), t.awaitInSync(ctx, true)); err != nil {
		return err
	}
	peak, err := t.flatOut(ctx, noNode)
	if err != nil {
		return err
	}
	t.record(t.values, "peak", peak)
	t.rate = max(peak[throughput]*mib/2, float64(t.batchBytes))
	return t.watch(ctx, healthy, func() error { return pause(ctx, durationsPerInterval*t.cfg.duration) })
}

// runScenario runs one scenario and then checks the term and the record count.
func (t *followerRun) runScenario(ctx context.Context, scenario func(context.Context) error) error {
	before, err := t.partition()
	if err != nil {
		return err
	}
	if err := scenario(ctx); err != nil {
		return err
	}
	after, err := t.partition()
	if err != nil {
		return err
	}
	if after.LeaderEpoch > before.LeaderEpoch+1 {
		return fmt.Errorf("the term rose from %d to %d", before.LeaderEpoch, after.LeaderEpoch)
	}
	return t.at(int(after.Leader) - 1).ask(func(conn *rawclient.Client) error {
		_, end, err := conn.Offsets(t.topic, 0)
		if err == nil && int64(end) != t.load.Acknowledged() {
			err = fmt.Errorf("%d records stored, want %d", end, t.load.Acknowledged())
		}
		return err
	})
}

// deleteRecords frees the disk and waits, because removing gigabytes slows the disk for seconds and
// would distort the next measurement.
func (t *followerRun) deleteRecords(ctx context.Context) error {
	part, err := t.partition()
	if err != nil {
		return err
	}
	return t.at(int(part.Leader) - 1).ask(func(conn *rawclient.Client) error {
		_, err := conn.DeleteRecords(t.topic, 0, -1)
		return errors.Join(err, pause(ctx, 2*t.cfg.duration))
	})
}

func (t *followerRun) frozen(ctx context.Context) error {
	node := t.nodes.Node(t.follower)
	err := t.watch(ctx, whileFrozen, func() error {
		return errors.Join(node.Pause(), pause(ctx, time.Duration(t.frozenSeconds)*time.Second), t.awaitInSync(ctx, false))
	})
	if err != nil {
		return err
	}
	return t.catchUp(ctx, afterFrozen, node.Resume)
}

// slowDisk delays each fsync of the follower's active segment. The leader sends at most 8 MiB
// ahead, which limits the bytes per fsync.
func (t *followerRun) slowDisk(ctx context.Context) error {
	segments, err := filepath.Glob(filepath.Join(t.nodes.Config(t.follower).Data, "groups", "*1", "*.log"))
	if err != nil || len(segments) == 0 {
		return errors.Join(errors.New("follower's segments not found"), err)
	}
	err = t.restart(ctx, "strace", "-D", "-f", "--seccomp-bpf", "-o", os.DevNull, "-e", "trace=fdatasync", "-e", "signal=none",
		"-e", fmt.Sprintf("inject=fdatasync:delay_exit=%d", 1000*t.syncMillis), "-P", slices.Max(segments))
	if err != nil {
		return err
	}
	err = t.watch(ctx, whileSlow, func() error {
		// otherwise the delay had no effect
		return errors.Join(pause(ctx, durationsPerInterval*t.cfg.duration), t.awaitInSync(ctx, false))
	})
	if err := errors.Join(err, t.nodes.Node(t.follower).Kill(), t.awaitInSync(ctx, false)); err != nil {
		return err
	}
	return t.catchUp(ctx, afterSlow, func() error { return t.restart(ctx) })
}

func (t *followerRun) farBehind(ctx context.Context) error {
	err := t.watch(ctx, whileStopped, func() error {
		err := errors.Join(t.nodes.Node(t.follower).Kill(), t.awaitInSync(ctx, false))
		bytes := float64(t.behindMiB) * mib
		waitCtx, cancel := context.WithTimeout(ctx, waitTimeout+time.Duration(2*bytes/t.rate)*time.Second)
		defer cancel()
		for until := t.load.Acknowledged() + int64(bytes)/int64(t.valueBytes); err == nil && t.load.Acknowledged() < until; {
			err = pause(waitCtx, pollInterval)
		}
		return err
	})
	if err != nil {
		return err
	}
	return t.catchUp(ctx, afterStopped, func() error {
		return errors.Join(t.restart(ctx), t.elect(afterStopped, kerr.PreferredLeaderNotAvailable))
	})
}

func (t *followerRun) leads(ctx context.Context) error {
	return t.watch(ctx, whileLeading, func() error {
		return errors.Join(t.elect(whileLeading, kerr.ElectionNotNeeded), pause(ctx, t.cfg.duration))
	})
}

// catchUp measures from restoring the follower until it is in sync.
func (t *followerRun) catchUp(ctx context.Context, phase string, restore func() error) error {
	return t.watch(ctx, phase, func() error {
		if err := restore(); err != nil {
			return err
		}
		return t.awaitInSync(ctx, true)
	})
}

// watch measures a steady load of whole batches while during runs.
func (t *followerRun) watch(ctx context.Context, phase string, during func() error) error {
	stop := make(chan struct{})
	var duringErr error
	go func() {
		defer close(stop)
		duringErr = during()
	}()
	r, err := t.load.Measure(ctx, bench.Load{Rate: int(t.rate) / t.valueBytes, Burst: t.batchBytes / t.valueBytes, Stop: stop})
	<-stop
	if err := errors.Join(duringErr, err); err != nil {
		return fmt.Errorf("%s: %w", phase, err)
	}
	t.record(t.values, phase, summarizePhase(r))
	return nil
}

func summarizePhase(r *bench.Result) sample {
	worst := r.Produce.MiBPerSecond
	for _, records := range r.Produce.Timeline {
		worst = min(worst, mebibytes(records*int64(r.RecordBytes)))
	}
	return sample{
		elapsedTime: r.DurationMs / 1000, throughput: r.Produce.MiBPerSecond, worstSecond: worst,
		p99: r.Produce.Latency.P99Ms, longestGap: r.Produce.LongestGapMs,
	}
}

// elect requests a leadership transfer to the follower. It must succeed, or fail with rejection.
func (t *followerRun) elect(phase string, rejection *kerr.Error) error {
	return t.at((t.follower + 1) % replicas).ask(func(conn *rawclient.Client) error {
		started := time.Now()
		err := conn.ElectPreferredLeader(t.topic, 0)
		t.record(t.values, phase, sample{electionTime: millis(time.Since(started))})
		if code, ok := errors.AsType[*rawclient.CodeError](err); ok && code.Code == rejection.Code {
			return nil
		}
		return err
	})
}

// restart kills the follower if it is running, and starts it under the wrapper command.
func (t *followerRun) restart(ctx context.Context, wrapper ...string) error {
	return errors.Join(t.nodes.Node(t.follower).Kill(), t.nodes.start(ctx, t.follower, wrapper...))
}

// awaitInSync waits until the follower's ISR membership equals inSync, for at most waitTimeout.
func (t *followerRun) awaitInSync(ctx context.Context, inSync bool) error {
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	return await(ctx, fmt.Sprint("the follower's ISR membership to be ", inSync), scrapeInterval, func() (bool, error) {
		part, err := t.partition()
		return err == nil && slices.Contains(part.ISR, int32(t.follower+1)) == inSync, nil
	})
}

// partition returns the partition's metadata from a node other than the follower. It fails if there
// is no leader.
func (t *followerRun) partition() (partitionInfo, error) {
	return t.at((t.follower + 1) % replicas).firstPartition(topicName)
}
