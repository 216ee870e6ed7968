package toolscmd

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"math"
	"os"

	"github.com/oncemq/oncemq/internal/base/humanize"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/tools/bench"
)

// reportBench prints a result, and writes its plot if one is wanted.
func reportBench(w io.Writer, r *bench.Result, o benchOptions) (err error) {
	if o.json {
		err = cmdutil.PrintJSON(w, r)
	} else {
		err = printBench(w, r)
	}
	if o.plot != "" {
		err = errors.Join(err, writePlot(o.plot, r))
	}
	return err
}

func benchTitle(r *bench.Result) string {
	pace := "flat out"
	if r.Rate > 0 {
		pace = "at " + cmdutil.FormatRecords(int64(r.Rate)) + "/s"
	}
	return fmt.Sprintf("%s %s for %.1f s: %s, replication factor %d",
		r.Mode, pace, r.DurationMs/1000, humanize.Count(int64(r.Partitions), "partition"), r.ReplicationFactor)
}

func benchLatencies(r *bench.Result) (series []bench.Series) {
	switch r.Mode {
	case bench.Produce:
		series = []bench.Series{{Name: "produce", Latency: r.Produce.Latency}}
	case bench.Consume:
		series = []bench.Series{{Name: "fetch request", Latency: r.Consume.Latency}}
	case bench.EndToEnd:
		series = []bench.Series{{Name: "produce", Latency: r.Produce.Latency}, {Name: "end to end", Latency: r.Consume.Latency}}
	}
	if r.SendDelay != nil {
		series = append(series, bench.Series{Name: "send delay", Latency: *r.SendDelay})
	}
	return series
}

func printBench(w io.Writer, r *bench.Result) error {
	out := bufio.NewWriter(w) // keeps the first error for Flush
	fmt.Fprintln(out, benchTitle(r))
	if r.Produce != nil {
		fmt.Fprintf(out, "%s, records of %s, acks=all, idempotence %s, compression %s\n", humanize.Count(int64(r.Producers), "producer"),
			humanize.Count(int64(r.RecordBytes), "byte"), map[bool]string{true: "on", false: "off"}[r.Idempotence], r.Compression)
	}
	if r.Consume != nil {
		fmt.Fprintln(out, humanize.Count(int64(r.Consumers), "consumer"))
	}
	for _, t := range []*cmdutil.Table{throughputTable(r), latencyTable(r), usageTable(r)} {
		fmt.Fprintln(out)
		_ = t.Print(out)
	}
	return out.Flush()
}

func throughputTable(r *bench.Result) *cmdutil.Table {
	t := cmdutil.NewTable("THROUGHPUT", "RECORDS", "RECORDS/S", "MIB/S", "MEAN BATCH")
	add := func(name string, s *bench.Stream) {
		if s != nil {
			t.Add(name, humanize.Int(s.Records), humanize.Int(int64(math.Round(s.RecordsPerSecond))), fmt.Sprintf("%.2f", s.MiBPerSecond),
				fmt.Sprintf("%.1f KiB", s.MeanBatchBytes/(1<<10)))
		}
	}
	add("produce", r.Produce)
	add("consume", r.Consume)
	return t
}

func latencyTable(r *bench.Result) *cmdutil.Table {
	t := cmdutil.NewTable("LATENCY (MS)", "MEAN", "P50", "P90", "P99", "P99.9", "MAX")
	for _, s := range benchLatencies(r) {
		row, l := []any{s.Name}, s.Latency
		for _, ms := range []float64{l.MeanMs, l.P50Ms, l.P90Ms, l.P99Ms, l.P999Ms, l.MaxMs} {
			row = append(row, measuredOrDash("%.3f", ms, l.Count > 0))
		}
		t.Add(row...)
	}
	return t
}

func usageTable(r *bench.Result) *cmdutil.Table {
	t := cmdutil.NewTable("PROCESS", "CPU", "CPU/RECORD", "CPU/GIB", "PEAK MEMORY")
	add := func(name string, u bench.Usage) {
		t.Add(name, measuredOrDash("%.1f %%", u.CPUPercent, r.DurationMs > 0),
			measuredOrDash("%.1f µs", u.CPUMicrosPerRecord, u.CPUMicrosPerRecord > 0),
			measuredOrDash("%.2f s", u.CPUSecondsPerGiB, u.CPUSecondsPerGiB > 0),
			measuredOrDash("%.1f MiB", float64(u.PeakRSSBytes)/(1<<20), u.PeakRSSBytes > 0))
	}
	for _, u := range r.Processes {
		add(fmt.Sprint("pid ", u.PID), u)
	}
	if len(r.Processes) > 1 {
		add("all brokers", *r.Brokers)
	}
	add("oncemq bench", r.Generator)
	return t
}

func measuredOrDash(format string, value float64, measured bool) string {
	if !measured {
		return "-"
	}
	return fmt.Sprintf(format, value)
}

func writePlot(path string, r *bench.Result) error {
	f, err := os.Create(path)
	if err == nil {
		err = errors.Join(bench.LatencyPlot(benchTitle(r), benchLatencies(r)...).WriteSVG(f), f.Close())
	}
	if err != nil {
		return fmt.Errorf("write the plot: %w", err)
	}
	return nil
}
