package toolscmd

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"github.com/oncemq/oncemq/internal/base/humanize"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/tools/bench"
	"github.com/oncemq/oncemq/internal/tools/verify/workload"
)

const benchHelp = `Measure the throughput and latency of a Kafka-compatible cluster. The command creates a topic of
its own and deletes it afterwards, also after Ctrl-C. Producers use acks=all.

  produce  Time until a record is acknowledged (the default mode).
  consume  Fill the topic, then read it flat out, again and again.
  e2e      Produce with consumers: also the time until a record is read.

With --rate, latency counts from the time at which a record was due, so a stall shows in every
record that it delays. "send delay" is the part of it before the record reached the client. Without
--rate the producers run flat out, which can write gigabytes, and latency is mostly queueing.

Reading the result
  Values are random letters, or random words with --compression. MiB/s counts them uncompressed.
  A failover shows as latency, because the client retries. A JVM broker needs a --warmup of a minute
  or more. Consume mode mostly reads the page cache, and a small --fill understates its throughput.

  The command reports its own CPU time. If it and the brokers use the whole machine, run it on
  another one. --pid works on Linux, and does not count the kernel's own threads.

Sizes take a unit, as in 16KiB. Ctrl-C ends the run early and prints what was measured.

Exit codes: 0 success; 1 failed records or another failure; 2 usage error; 130 interrupted.`

// benchOptions is the command line of `bench`.
type benchOptions struct {
	bench.Config
	cluster cmdutil.Brokers // replaces Config.Brokers and Config.ClientOptions
	json    bool
	plot    string // path of the SVG image; empty for none
}

// BenchCommand returns `oncemq bench`.
func BenchCommand() *cobra.Command {
	o := benchOptions{Config: bench.Defaults()}
	cmd := &cobra.Command{
		Use:   "bench [produce|consume|e2e]",
		Short: "Measure the throughput and latency of a Kafka-compatible cluster",
		Long:  benchHelp,
		Example: `  oncemq bench --rate 1000
  oncemq bench --partitions 100 --batch-size 16KiB --pid 4242
  oncemq bench e2e -b kafka-1:9092 --rate 5000 --producers 50 --plot latency.svg
  oncemq bench consume --fill 1GiB --json`,
		ValidArgs: []string{string(bench.Produce), string(bench.Consume), string(bench.EndToEnd)},
		Args:      benchArguments,
	}
	client := cmdutil.ClientFlags(cmd)
	benchFlags(cmd, &o.Config)
	configs := cmd.Flags().StringArray("topic-config", nil, "topic setting `NAME=VALUE`; repeatable")
	pids := cmd.Flags().Int32Slice("pid", nil, "measure CPU and memory of the local broker process `PID`; repeatable")
	cmd.Flag("pid").DefValue = "" // pflag would print []
	cmd.Flags().StringVar(&o.plot, "plot", "", "write latency by percentile to this SVG `FILE`")
	cmdutil.JSONFlag(cmd, &o.json, "print the result as one JSON object")
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		if len(args) == 1 {
			o.Mode = bench.Mode(args[0])
		}
		for _, pid := range *pids {
			o.PIDs = append(o.PIDs, int(pid))
		}
		given := cmd.Flags().Changed
		if given("records") && !given("duration") {
			o.Duration = 0
		}
		if given("records") && !given("warmup") {
			o.Warmup = 0
		}
		if o.cluster, err = client.Load(); err != nil {
			return err
		}
		o.Brokers = o.cluster.Addresses
		if o.TopicConfigs, err = cmdutil.ParseFlag("--topic-config", *configs, parseTopicConfigs); err != nil {
			return err
		}
		if given("plot") {
			if err := checkPlotPath(o.plot); err != nil {
				return fmt.Errorf("--plot: %w", err)
			}
		}
		if err := checkBenchFlags(cmd, o.Config); err != nil {
			return err
		}
		return cmdutil.Failed(runWithCleanup(cmd, func(ctx, abort context.Context) error { return runBench(ctx, abort, cmdutil.EnvOf(cmd), o) }))
	}
	return cmd
}

// benchArguments accepts at most one mode.
func benchArguments(cmd *cobra.Command, args []string) error {
	for i, arg := range args {
		switch {
		case (arg == "true" || arg == "false") && cmd.Flags().Changed("idempotence"):
			return fmt.Errorf("unexpected argument %q: write --idempotence=%[1]s", arg)
		case i > 0 || !slices.Contains(cmd.ValidArgs, arg):
			return fmt.Errorf("unexpected argument %q: expected one mode: produce, consume or e2e", arg)
		}
	}
	return nil
}

func benchFlags(cmd *cobra.Command, c *bench.Config) {
	flags := cmd.Flags()
	flags.IntVar(&c.Rate, "rate", 0, "send `N` records per second in all (default: flat out)")
	flags.DurationVar(&c.Duration, "duration", c.Duration, "measure for this `DURATION`")
	flags.Int64Var(&c.Records, "records", 0, "measure `N` records; --duration and --warmup then apply only if given")
	flags.DurationVar(&c.Warmup, "warmup", c.Warmup, "first run the load for this `DURATION` without measuring")
	flags.IntVar(&c.Producers, "producers", c.Producers, "`N` producers, each with its own connections")
	flags.IntVar(&c.Consumers, "consumers", c.Consumers, "`N` consumers, which divide the partitions")
	flags.Var(sizeValue[int]{&c.RecordBytes}, "record-size", "`SIZE` of a record's value")
	flags.Var(sizeValue[int]{&c.BatchBytes}, "batch-size", "maximum `SIZE` of a batch")
	flags.DurationVar(&c.Linger, "linger", 0, "let a batch wait this `DURATION` for more records")
	flags.IntVar(&c.Burst, "burst", 0, "send `N` records to a partition at a time (default: 1 with --rate, else a batch)")
	flags.IntVar(&c.InFlight, "in-flight", 0, "at most `N` unacknowledged records per producer (default: up to 32 MiB)")
	flags.BoolVar(&c.Idempotence, "idempotence", c.Idempotence, "use idempotent producers; --idempotence=false turns it off")
	flags.StringVarP(&c.Compression, "compression", "z", c.Compression, "`CODEC`: none, gzip, snappy, lz4 or zstd")
	flags.Var(sizeValue[int64]{&c.FillBytes}, "fill", "in consume mode, first write this `SIZE`")
	flags.IntVarP(&c.Partitions, "partitions", "p", c.Partitions, "`N` partitions")
	flags.IntVar(&c.ReplicationFactor, "replication-factor", 0, "`N` replicas (default: 3, or the number of brokers if lower)")
	flags.BoolVar(&c.KeepTopic, "keep-topic", false, "do not delete the topic")
	flags.StringVarP(&c.Topic, "topic", "t", "", "use this existing `TOPIC`; the records written stay in it")
	flags.DurationVar(&c.Timeout, "timeout", c.Timeout, "give up after this `DURATION` without progress")
}

// checkBenchFlags rejects invalid values, and flags that would have no effect.
func checkBenchFlags(cmd *cobra.Command, c bench.Config) error {
	given := cmd.Flags().Changed
	for _, flag := range map[bench.Mode][]string{
		bench.Produce:  {"consumers", "fill"},
		bench.Consume:  {"rate", "records", "burst", "in-flight"},
		bench.EndToEnd: {"fill"},
	}[c.Mode] {
		if given(flag) {
			return fmt.Errorf("--%s does not apply in %s mode", flag, c.Mode)
		}
	}
	forNewTopic := []string{"partitions", "replication-factor", "topic-config", "keep-topic", "fill"}
	if c.Mode == bench.Consume {
		forNewTopic = append(forNewTopic, "producers", "record-size", "batch-size", "linger", "idempotence", "compression")
	}
	switch {
	case given("topic") && c.Topic == "":
		return errors.New("--topic: the name is empty")
	case given("duration") && c.Duration <= 0:
		return fmt.Errorf("--duration: invalid value %v: must be positive", c.Duration)
	case given("records") && c.Records <= 0:
		return fmt.Errorf("--records: invalid value %d: must be positive", c.Records)
	}
	if err := cmdutil.ExclusiveFlags(cmd, "topic", forNewTopic...); err != nil {
		return err
	}
	return c.Validate()
}

// parseTopicConfigs leaves the names and values to the broker, which may know other settings than
// OnceMQ.
func parseTopicConfigs(assignments []string) (map[string]string, error) {
	configs := make(map[string]string)
	for _, assignment := range assignments {
		name, value, err := settings.Cut(assignment)
		if err != nil {
			return nil, err
		}
		if _, twice := configs[name]; twice {
			return nil, fmt.Errorf("%s is set more than once", name)
		}
		configs[name] = value
	}
	return configs, nil
}

// checkPlotPath rejects a path that cannot be written. It leaves the file alone, because there may
// be no result.
func checkPlotPath(path string) error {
	target := path
	if info, err := os.Stat(path); path == "" || err == nil && info.IsDir() {
		return fmt.Errorf("%q is not a file name", path)
	} else if errors.Is(err, os.ErrNotExist) {
		target = filepath.Dir(path)
	}
	if err := unix.Access(target, unix.W_OK); err != nil {
		return fmt.Errorf("cannot write %s: %w", path, err)
	}
	return nil
}

// sizeValue is a flag for a number of bytes, with an optional unit.
type sizeValue[N int | int64] struct{ bytes *N }

// Set implements pflag.Value.
func (v sizeValue[N]) Set(text string) error {
	bytes, err := settings.ParseSize(text)
	*v.bytes = N(bytes)
	return err
}

// String implements pflag.Value.
func (v sizeValue[N]) String() string {
	n, unit := *v.bytes, ""
	for _, larger := range []string{"KiB", "MiB", "GiB"} {
		if n == 0 || n%1024 != 0 {
			break
		}
		n, unit = n/1024, larger
	}
	return fmt.Sprint(n, unit)
}

// Type implements pflag.Value.
func (sizeValue[N]) Type() string { return "size" }

// runBench measures a cluster and prints the result. The end of ctx ends the measurement early, and
// the end of abort ends the wait for its last records.
func runBench(ctx, abort context.Context, env cmdutil.Env, o benchOptions) error {
	n := env.Reporter()
	security, err := checkConnection(ctx, o.cluster, n)
	if err != nil {
		return err
	}
	o.Brokers, o.ClientOptions = o.cluster.Addresses, security.Options()

	if o.Mode == bench.Consume && o.Topic == "" {
		n.Printf("filling a topic with %s", cmdutil.FormatBytes(float64(o.FillBytes)))
	}
	endStatus := n.Watch(cmdutil.Waiting("preparing the topic and the clients"))
	session, err := bench.Open(ctx, o.Config)
	endStatus()
	if err != nil {
		if _, leftover := errors.AsType[*workload.LeftoverError](err); ctx.Err() != nil && !leftover {
			err = fmt.Errorf("%w: nothing was measured", cmdutil.ErrInterrupted)
		}
		return explainLeftover(err, o.cluster)
	}
	n.Printf("using topic %s", session.Topic())

	o.Stop = ctx.Done()
	endProgress := showBenchProgress(n, session, o.Load)
	endNotice := context.AfterFunc(ctx, func() { n.Printf("stopping; interrupt again to abort") })
	result, err := session.Measure(abort, o.Load)
	endNotice()
	endProgress()
	if errors.Is(err, context.Canceled) || err == nil && result.Interrupted {
		err = cmdutil.ErrInterrupted
	}
	if result != nil {
		err = errors.Join(err, reportBench(env.Out, result, o))
		if missedRate(result) {
			n.Printf("warning: the cluster or this machine did not keep up with --rate, so latency grows with --duration")
		}
	}
	cleanup, cancel := workload.WithGrace(abort)
	defer cancel()
	return explainLeftover(errors.Join(err, session.Close(cleanup)), o.cluster)
}

// missedRate reports whether less than 90 % of a fixed rate was acknowledged. A short window, few
// bursts or a run that failed for another reason do not tell.
func missedRate(r *bench.Result) bool {
	due := float64(r.Rate) * r.DurationMs / 1000
	broken := r.Failures.Unsent == 0 && r.Failures != bench.Failures{}
	return !broken && r.DurationMs >= 1000 && due >= 100*float64(r.Burst) && float64(r.Produce.Records) < 0.9*due
}

// showBenchProgress shows the session's progress until the returned function is called: each second
// as a status line on a terminal, and otherwise as a line every 1 to 10 seconds.
func showBenchProgress(n *cmdutil.Reporter, session *bench.Session, load bench.Load) (end func()) {
	var previous bench.Progress
	show, interval := n.SetStatus, time.Second
	if !n.Terminal {
		show, interval = func(line string) { n.Printf("%s", line) }, progressInterval(load.Duration)
	}
	return cmdutil.Every(interval, func() {
		if p, running := session.Progress(); running {
			show(benchProgressText(previous, p, load))
			previous = p
		}
	}, n.ClearStatus)
}

func benchProgressText(previous, p bench.Progress, load bench.Load) string {
	rate := humanize.Int(int64(float64(p.Records-previous.Records) / (p.Elapsed - previous.Elapsed).Seconds()))
	measured := (p.Elapsed - load.Warmup).Seconds()
	var text string
	switch {
	case p.Draining:
		text = fmt.Sprintf("finishing: %s in flight", cmdutil.FormatRecords(p.InFlight))
	case measured < 0.5: // too few latencies to show
		text = fmt.Sprintf("warm-up %.0f s: %s records/s", p.Elapsed.Seconds(), rate)
	default:
		text = fmt.Sprintf("%.0f s: %s records/s, p50 %.3f ms, p99 %.3f ms", measured, rate, p.P50Ms, p.P99Ms)
	}
	if p.Errors > 0 {
		text += ", " + humanize.Count(p.Errors, "error")
	}
	return text
}
