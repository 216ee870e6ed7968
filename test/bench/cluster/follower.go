package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
	"github.com/oncemq/oncemq/test/internal/harness"
)

// This file tests at full size that a slow or returning follower does not slow its partition down,
// and that transferring leadership to it does not make the partition unwritable
// (redpanda-data/redpanda issues 9718, 30815 and 2592). docs/benchmarks.md lists the limits.

const (
	// maxUnavailable limits a leadership transfer and any gap between acknowledgments.
	maxUnavailable = 5 * time.Second
	// The healthy and slow-disk measurements last durationsPerInterval times --duration.
	durationsPerInterval = 4
)

// followerConfig holds the flags for --follower.
type followerConfig struct {
	on           bool
	frozen, sync time.Duration
	behind       int // MiB
	// minimum throughput of the worst second, relative to the healthy one; 0: no limit
	least float64
}

// followerRun is a run with --follower. The follower is the partition's preferred replica, so that
// ElectLeaders can make it the leader.
type followerRun struct {
	*benchmark
	follower int
	rate     float64
	healthy  interval
	failures []error
}

func (p *benchmark) runFollower(ctx context.Context) error {
	if _, err := exec.LookPath("strace"); err != nil {
		return fmt.Errorf("strace is needed to slow the disk down: %w", err)
	}
	t := &followerRun{benchmark: p}
	if err := t.baseline(ctx); err != nil {
		return err
	}
	for _, scenario := range []func(context.Context) error{t.frozen, t.deleteRecords, t.slowDisk, t.deleteRecords, t.farBehind, t.leads} {
		if err := t.runScenario(ctx, scenario); err != nil {
			return errors.Join(append(t.failures, err)...)
		}
	}
	return errors.Join(t.failures...)
}

// baseline turns the preferred replica into a follower, finds the peak throughput, and measures the
// healthy cluster at half of it.
func (t *followerRun) baseline(ctx context.Context) error {
	if err := t.settle(ctx, noNode); err != nil {
		return err
	}
	part, err := t.partition(ctx)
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
	peak, err := t.measureThroughput(ctx, noNode)
	if err != nil {
		return err
	}
	t.rate = max(peak.rate/2, float64(t.cfg.batch))
	t.healthy, err = t.steady(ctx, t.rate, func() error { return sleep(ctx, durationsPerInterval*t.cfg.duration) })
	fmt.Fprintf(t.out, "peak %s; the follower is node %d\nhealthy: %v\n", mib(peak.rate), t.follower+1, t.healthy)
	return err
}

// runScenario runs one scenario and then checks the term and the record count.
func (t *followerRun) runScenario(ctx context.Context, scenario func(context.Context) error) error {
	before, err := t.partition(ctx)
	if err != nil {
		return err
	}
	if err := scenario(ctx); err != nil {
		return err
	}
	after, err := t.partition(ctx)
	if err != nil {
		return err
	}
	t.require(after.LeaderEpoch <= before.LeaderEpoch+1, "the term rose from %d to %d", before.LeaderEpoch, after.LeaderEpoch)
	return t.withConn(ctx, int(after.Leader)-1, func(conn *rawclient.Client) error {
		_, end, err := conn.Offsets(t.topic, 0)
		fmt.Fprintf(t.out, "  term %d, before %d; %d records\n", after.LeaderEpoch, before.LeaderEpoch, end)
		t.require(err != nil || int64(end) == t.load.Acknowledged(), "%d records stored, want %d", end, t.load.Acknowledged())
		return err
	})
}

// deleteRecords frees the disk and waits, because removing gigabytes slows the disk for seconds and
// would distort the next measurement.
func (t *followerRun) deleteRecords(ctx context.Context) error {
	part, err := t.partition(ctx)
	if err != nil {
		return err
	}
	return t.withConn(ctx, int(part.Leader)-1, func(conn *rawclient.Client) error {
		_, err := conn.DeleteRecords(t.topic, 0, -1)
		return errors.Join(err, sleep(ctx, 2*t.cfg.duration))
	})
}

func (t *followerRun) frozen(ctx context.Context) error {
	node := t.nodes.Node(t.follower)
	err := t.watch(ctx, "frozen", t.cfg.limits.p99, func() error {
		return errors.Join(node.Pause(), sleep(ctx, t.cfg.follower.frozen), t.awaitInSync(ctx, false))
	})
	if err != nil {
		return err
	}
	return t.catchUp(ctx, "resumed", node.Resume)
}

// slowDisk delays each fsync of the follower's active segment. The leader sends at most 8 MiB
// ahead, which limits the bytes per fsync.
func (t *followerRun) slowDisk(ctx context.Context) error {
	segments, err := filepath.Glob(filepath.Join(t.nodes.Config(t.follower).Data, "groups", "*1", "*.log"))
	if err != nil || len(segments) == 0 {
		return errors.Join(errors.New("follower's segments not found"), err)
	}
	err = t.restart(ctx, "strace", "-D", "-f", "--seccomp-bpf", "-o", os.DevNull, "-e", "trace=fdatasync", "-e", "signal=none",
		"-e", fmt.Sprintf("inject=fdatasync:delay_exit=%d", t.cfg.follower.sync.Microseconds()), "-P", slices.Max(segments))
	if err != nil {
		return err
	}
	err = t.watch(ctx, "slow disk", t.cfg.limits.p99, func() error {
		// otherwise the delay had no effect
		return errors.Join(sleep(ctx, durationsPerInterval*t.cfg.duration), t.awaitInSync(ctx, false))
	})
	if err := errors.Join(err, t.nodes.Node(t.follower).Kill(), t.awaitInSync(ctx, false)); err != nil {
		return err
	}
	return t.catchUp(ctx, "disk restored", func() error { return t.restart(ctx) })
}

func (t *followerRun) farBehind(ctx context.Context) error {
	err := t.watch(ctx, "stopped", 0, func() error {
		err := errors.Join(t.nodes.Node(t.follower).Kill(), t.awaitInSync(ctx, false))
		bytes := float64(t.cfg.follower.behind) * (1 << 20)
		waitCtx, cancel := context.WithTimeout(ctx, settleTimeout+time.Duration(2*bytes/t.rate)*time.Second)
		defer cancel()
		for until := t.load.Acknowledged() + int64(bytes)/int64(t.cfg.record); err == nil && t.load.Acknowledged() < until; {
			err = sleep(waitCtx, pollInterval)
		}
		return err
	})
	if err != nil {
		return err
	}
	return t.catchUp(ctx, fmt.Sprintf("back from %d MiB behind", t.cfg.follower.behind), func() error {
		return errors.Join(t.restart(ctx), t.elect(ctx, kerr.PreferredLeaderNotAvailable))
	})
}

func (t *followerRun) leads(ctx context.Context) error {
	return t.watch(ctx, "leads", 0, func() error { return errors.Join(t.elect(ctx, kerr.ElectionNotNeeded), sleep(ctx, t.cfg.duration)) })
}

// catchUp measures from restoring the follower until it is in sync.
func (t *followerRun) catchUp(ctx context.Context, name string, restore func() error) error {
	return t.watch(ctx, name+", until in sync", 0, func() error {
		if err := restore(); err != nil {
			return err
		}
		return t.awaitInSync(ctx, true)
	})
}

// watch measures a steady load while during runs.
func (t *followerRun) watch(ctx context.Context, name string, p99Max float64, during func() error) error {
	s, err := t.steady(ctx, t.rate, during)
	t.checkLimits(name, s, p99Max)
	if err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	return nil
}

// checkLimits compares an interval with the healthy one. Latency is checked only if p99Max is not
// 0.
func (t *followerRun) checkLimits(name string, s interval, p99Max float64) {
	least, p99 := ratio(s.least, t.healthy.rate), ratio(s.p99, t.healthy.p99)
	fmt.Fprintf(t.out, "%s: %v; worst second x%.2f, p99 x%.2f\n", name, s, least, p99)
	t.require(least >= t.cfg.follower.least, "%s: worst second has %.2f of the healthy throughput, want at least %.2f", name, least, t.cfg.follower.least)
	t.require(p99Max == 0 || p99 > 0 && p99 <= p99Max, "%s: p99 is %.2f of the healthy p99, want at most %.2f", name, p99, p99Max)
	t.require(s.gap <= maxUnavailable, "%s: nothing was acknowledged for %v", name, rounded(s.gap))
}

func (t *followerRun) require(holds bool, format string, args ...any) {
	if !holds {
		t.failures = append(t.failures, fmt.Errorf(format, args...))
	}
}

// elect requests a leadership transfer to the follower. It must succeed, or fail with rejection,
// within maxUnavailable.
func (t *followerRun) elect(ctx context.Context, rejection *kerr.Error) error {
	return t.withConn(ctx, (t.follower+1)%nodes, func(conn *rawclient.Client) error {
		startedAt, resp := time.Now(), "done"
		err := conn.ElectPreferredLeader(t.topic, 0)
		took := rounded(time.Since(startedAt))
		if code, ok := errors.AsType[*rawclient.CodeError](err); ok && code.Code == rejection.Code {
			resp = rejection.Message
		} else if err != nil {
			return err
		}
		fmt.Fprintf(t.out, "leader election: %s after %v\n", resp, took)
		t.require(took <= maxUnavailable, "leader election: %s after %v, want at most %v", resp, took, maxUnavailable)
		return nil
	})
}

// restart kills the follower if it is running, starts it under the wrapper command and waits until
// it is ready.
func (t *followerRun) restart(ctx context.Context, wrapper ...string) error {
	if err := errors.Join(t.nodes.Node(t.follower).Kill(), t.nodes.StartWithWrapper(t.follower, wrapper)); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, settleTimeout)
	defer cancel()
	_, err := t.nodes.Node(t.follower).AwaitReady(ctx)
	return err
}

// awaitInSync waits until the follower's ISR membership equals inSync.
func (t *followerRun) awaitInSync(ctx context.Context, inSync bool) error {
	ctx, cancel := context.WithTimeout(ctx, settleTimeout)
	defer cancel()
	for {
		part, err := t.partition(ctx)
		if err == nil && slices.Contains(part.ISR, int32(t.follower+1)) == inSync {
			return nil
		}
		if ended := sleep(ctx, 5*pollInterval); ended != nil {
			return fmt.Errorf("ISR is still %v: %w", part.ISR, errors.Join(ended, err))
		}
	}
}

// partition returns the partition's metadata from a node other than the follower. It fails if there
// is no leader.
func (t *followerRun) partition(ctx context.Context) (part kmsg.MetadataResponseTopicPartition, err error) {
	err = t.withConn(ctx, (t.follower+1)%nodes, func(conn *rawclient.Client) error {
		resp, err := conn.Metadata(topicName)
		if err != nil {
			return err
		}
		if len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1 || resp.Topics[0].Partitions[0].Leader < 0 {
			return fmt.Errorf("the partition has no leader: %+v", resp.Topics)
		}
		part = resp.Topics[0].Partitions[0]
		return nil
	})
	return part, err
}

// withConn calls ask with a connection to a node.
func (t *followerRun) withConn(ctx context.Context, node int, ask func(*rawclient.Client) error) error {
	conn, closeConn, err := harness.DialTo(ctx, t.nodes.Addr(node), settleTimeout)
	if err != nil {
		return err
	}
	defer closeConn()
	return ask(conn)
}
