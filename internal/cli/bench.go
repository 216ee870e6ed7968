package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/oncemq/oncemq/internal/base/humanize"
	"github.com/oncemq/oncemq/internal/tools/bench"
)

// abortedCleanupMax is the time that an aborted benchmark still has to delete its topic.
const abortedCleanupMax = 2 * time.Second

// BenchOptions configures Bench, which sets Stop itself.
type BenchOptions struct {
	bench.Config
	Cluster Brokers // replaces Config.Brokers and Config.ClientOptions
	JSON    bool
	// Plot, if set, is called at most once with a function that writes the SVG image.
	Plot func(write func(io.Writer) error) error
}

// Bench measures a cluster and prints the result. The end of ctx ends the measurement early, and
// the end of abort ends the wait for its last records.
func Bench(ctx, abort context.Context, env Env, o BenchOptions) error {
	n := env.reporter()
	// This explains a wrong address at once, where the session would retry until its timeout.
	c, err := connectToNodes(ctx, o.Cluster, n)
	if err != nil {
		return err
	}
	c.close()
	o.Brokers, o.ClientOptions = o.Cluster.Addresses, o.Cluster.Security.Options()

	if o.Mode == bench.Consume && o.Topic == "" {
		n.printf("filling a topic with %s", FormatBytes(float64(o.FillBytes)))
	}
	endStatus := n.watch(env.Now, waiting("preparing the topic and the clients"))
	session, err := bench.Open(ctx, o.Config)
	endStatus()
	if err != nil {
		if _, leftover := errors.AsType[*bench.LeftoverError](err); ctx.Err() != nil && !leftover {
			err = fmt.Errorf("%w: nothing was measured", ErrInterrupted)
		}
		return explainLeftover(err, o.Cluster)
	}
	n.printf("using topic %s", session.Topic())

	o.Stop = ctx.Done()
	endProgress := showBenchProgress(n, session, o.Load)
	endNotice := context.AfterFunc(ctx, func() { n.printf("stopping; interrupt again to abort") })
	result, err := session.Measure(abort, o.Load)
	endNotice()
	endProgress()
	if errors.Is(err, context.Canceled) || err == nil && result.Interrupted {
		err = ErrInterrupted
	}
	if result != nil {
		err = errors.Join(err, reportBench(env.Out, result, o))
		if missedRate(result) {
			n.printf("warning: the cluster or this machine did not keep up with --rate, so latency grows with --duration")
		}
	}
	cleanup, cancel := context.WithCancel(context.WithoutCancel(abort))
	defer cancel()
	defer context.AfterFunc(abort, func() { time.AfterFunc(abortedCleanupMax, cancel) })()
	return explainLeftover(errors.Join(err, session.Close(cleanup)), o.Cluster)
}

// missedRate reports whether less than 90 % of a fixed rate was acknowledged. A short window, few
// bursts or a run that failed for another reason do not tell.
func missedRate(r *bench.Result) bool {
	due := float64(r.Rate) * r.DurationMs / 1000
	broken := r.Failures.Unsent == 0 && r.Failures != bench.Failures{}
	return !broken && r.DurationMs >= 1000 && due >= 100*float64(r.Burst) && float64(r.Produce.Records) < 0.9*due
}

func explainLeftover(err error, brokers Brokers) error {
	if leftover, ok := errors.AsType[*bench.LeftoverError](err); ok {
		return errors.Join(err, leftoverAdvice(leftover.Topic, brokers))
	}
	return err
}

// leftoverAdvice says how to remove a temporary topic that a command could not delete.
func leftoverAdvice(topic string, brokers Brokers) error {
	return fmt.Errorf("the topic may still exist: remove it with `oncemq topic delete %s %s`", topic, brokers.Flags)
}

// showBenchProgress shows the session's progress until the returned function is called: each second
// as a status line on a terminal, and otherwise as a line every 1 to 10 seconds.
func showBenchProgress(n *reporter, session *bench.Session, load bench.Load) (end func()) {
	var previous bench.Progress
	show, interval := n.setStatus, time.Second
	if !n.terminal {
		show, interval = func(line string) { n.printf("%s", line) }, min(max(load.Duration/10, time.Second), 10*time.Second)
	}
	return every(interval, func() {
		if p, running := session.Progress(); running {
			show(benchProgressText(previous, p, load))
			previous = p
		}
	}, n.clearStatus)
}

func benchProgressText(previous, p bench.Progress, load bench.Load) string {
	rate := humanize.Int(int64(float64(p.Records-previous.Records) / (p.Elapsed - previous.Elapsed).Seconds()))
	measured := (p.Elapsed - load.Warmup).Seconds()
	var text string
	switch {
	case p.Draining:
		text = fmt.Sprintf("finishing: %s in flight", formatRecords(p.InFlight))
	case measured < 0.5: // too few latencies to show
		text = fmt.Sprintf("warm-up %.0f s: %s records/s", p.Elapsed.Seconds(), rate)
	default:
		text = fmt.Sprintf("%.0f s: %s records/s, p50 %.3f ms, p99 %.3f ms", measured, rate, p.P50Ms, p.P99Ms)
	}
	if p.Errors > 0 {
		text += ", " + FormatCount(p.Errors, "error")
	}
	return text
}
