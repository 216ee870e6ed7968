//go:build integration && linux

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/testutil/ostest"
	"github.com/oncemq/oncemq/internal/tools/bench"
)

const pageBefore, pageAfter = "# Benchmarks\n\n", "\n## Failover\n"

// newDocs returns a directory with pages whose generated parts are outdated.
func newDocs(t *testing.T) string {
	docs := t.TempDir()
	for page, parts := range pages {
		var text strings.Builder
		for part := range parts {
			begin, end := markers(part)
			text.WriteString(pageBefore + begin + "outdated\n" + end + pageAfter)
		}
		file := filepath.Join(docs, page)
		if err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o755), os.WriteFile(file, []byte(text.String()), 0o644)); err != nil {
			t.Fatal(err)
		}
	}
	return docs
}

// runWith returns the text of both pages after a run, and what the run printed.
func runWith(t *testing.T, docs string, change func(*config), args ...string) (page, printed string, err error) {
	t.Helper()
	cfg, err := parseFlags(append(args, "--docs", docs, "--dir", t.TempDir()))
	if err != nil {
		t.Fatal(err)
	}
	change(&cfg)
	var out strings.Builder
	err = run(t.Context(), cfg, &out)
	return ostest.ReadText(t, docs, evidencePage) + ostest.ReadText(t, docs, designPage), out.String(), err
}

func wantLines(t *testing.T, page string, lines ...string) {
	t.Helper()
	for _, line := range lines {
		if !strings.Contains(page, line) {
			t.Errorf("text lacks %q", line)
		}
	}
	if t.Failed() {
		t.Log(page)
	}
}

func TestPagesMatchSavedResults(t *testing.T) {
	const docs = "../../../docs"
	saved, err := loadResults(docs)
	if err != nil {
		t.Fatal(err)
	}
	for page := range pages {
		if want, err := renderPage(docs, page, saved); err != nil || want != ostest.ReadText(t, docs, page) {
			t.Errorf("%s is out of date (error %v): run go run ./test/bench/compare --only none", page, err)
		}
	}
}

func TestPagesShowEachMedianOnce(t *testing.T) {
	docs := newDocs(t)
	if err := (results{
		"one-spread":        {Values: values{oncemq: {p50: {9, 1, 2}, p99: {8}}, kafka: {p50: {1}, p99: {10}}}},
		"one-wide":          {Values: values{oncemq: {throughput: {1}, p50: {50}}, kafka: {throughput: {4}, p50: {1}}}},
		"three-light":       {Values: values{oncemq: {p50: {101}}}},
		"three-many":        {Values: values{oncemq: {p50: {102}}}},
		"scope-6":           {Values: values{topicScope: {throughput: {103}}}},
		"scope-latency":     {Values: values{topicScope: {p50: {104}}}},
		"maintenance-quiet": {Values: values{oncemq: {p99: {105}}}},
		"maintenance-scrub": {Values: values{oncemq: {p99: {106}}}},
	}).save(docs); err != nil {
		t.Fatal(err)
	}
	page, _, err := runWith(t, docs, func(*config) {}, "--only", "none")
	if err != nil || strings.Contains(page, "outdated") {
		t.Errorf("error %v; want every generated part replaced", err)
	}
	for _, parts := range pages {
		for part := range parts {
			begin, end := markers(part)
			wantLines(t, page, pageBefore+begin, end+pageAfter)
		}
	}

	for _, figure := range []string{"2.00 (1.00 to 9.00)", "101", "102", "103", "104", "105", "106"} {
		if count := strings.Count(page, "| "+figure+" |"); count != 1 {
			t.Errorf("the pages have %s %d times, want once", figure, count)
		}
	}
	wantLines(t, page,
		"| flat out, 100 partitions, 16 KiB batches | MiB/s | 1.00 | 4.00 | 0.25 | – |\n"+
			"| 3,000 records/s, 300 partitions | p50, ms | 2.00 (1.00 to 9.00) | 1.00 | 2.0 | – |\n|  | p99, ms | 8.00 | 10.0 | 0.80 | – |\n| three nodes")
}

// Each ratio on the real pages must follow from the two cells before it.
func TestEveryRatioIsTheQuotientOfTheFiguresBesideIt(t *testing.T) {
	// A cell may have a subject before its median, and a range after it.
	figureIn := func(text string) float64 {
		_, figure, hasSubject := strings.Cut(text, ": ")
		if !hasSubject {
			figure = text
		}
		figure, _, _ = strings.Cut(figure, " (")
		x, err := strconv.ParseFloat(strings.ReplaceAll(figure, ",", ""), 64)
		if err != nil {
			t.Fatalf("cell %q: %v", text, err)
		}
		return x
	}

	for page := range pages {
		checked, column := 0, -1
		for line := range strings.Lines(ostest.ReadText(t, "../../../docs", page)) {
			cells := strings.Split(strings.TrimSuffix(line, " |\n"), " | ")
			header := slices.IndexFunc(cells, func(text string) bool { return text == "Ratio" || strings.Contains(text, "÷") })
			switch {
			case !strings.HasPrefix(line, "|"):
				column = -1
			case header >= 0:
				column = header
			case column >= 0 && column < len(cells) && cells[column] != noFigure:
				_, decimals, _ := strings.Cut(cells[column], ".")
				want := figureIn(cells[column-2]) / figureIn(cells[column-1])
				if strconv.FormatFloat(want, 'f', len(decimals), 64) != strings.ReplaceAll(cells[column], ",", "") {
					t.Errorf("%s: the figures of this line give %.4g:\n%s", page, want, line)
				}
				checked++
			}
		}
		if checked == 0 {
			t.Errorf("found no ratio in %s", page)
		}
	}
}

func TestRatioIsThatOfTheRoundedFigures(t *testing.T) {
	for _, c := range []struct {
		a, b float64
		want string
	}{
		{1.2549, 1.004, "1.2"}, // 1.25 ÷ 1.00, and halves round to even
		{1.346, 0.9996, "1.4"}, // 1.35 ÷ 1.00, although the exact ratio is below 1.35
		{20_480, 1716, "12"},
		{17.4, 205, "0.085"},
		{1, math.NaN(), noFigure},
		{1, 0, noFigure},
	} {
		if got := ratioCell(c.a, c.b); got != c.want {
			t.Errorf("ratioCell(%v, %v) = %q, want %q", c.a, c.b, got, c.want)
		}
	}
}

func TestDelayTableCountsInMeasuredDelays(t *testing.T) {
	wantLines(t, delayTable(results{
		"link-latency": {Values: values{leaderRead: {p50: {12}, roundTrip: {12}}, offsetCommit: {p50: {33}, roundTrip: {11}}}},
		"sync-one":     {Failed: true, Values: values{syncLoads(1)[0].name: {p50: {9}, syncTime: {6}}}},
		"link-rebuild": {Values: values{oncemq: {throughput: {90}}, undelayed: {throughput: {100}}}},
	}),
		"| 10 ms round trip | produce | 1.00 round trips |\n",
		"|  | offset commit | 3.00 round trips |\n",
		"(RUN FAILED) | 200 records/s, 6 partitions | 1.50 syncs |\n",
		"rebuild of a replica | OnceMQ: MiB/s | 90.0 |\n|  | OnceMQ, without delay: MiB/s | 100 |\n")
}

// wantVerdicts checks the verdicts on the targets of a row, in their order.
func wantVerdicts(t *testing.T, saved results, name string, want ...string) {
	t.Helper()
	var got []string
	for _, r := range slices.Concat(rows(), atOtherRates(saved, rows())) {
		if r.name != name {
			continue
		}
		for _, target := range r.targets {
			_, verdict := target.judge(saved[name])
			got = append(got, verdict)
		}
	}
	if !slices.Equal(got, want) {
		t.Errorf("verdicts of %s = %q, want %q", name, got, want)
	}
}

func TestLoadTargetsAgainstKafkaDependOnTheRow(t *testing.T) {
	res := result{Values: values{oncemq: {throughput: {110}, totalCPU: {55}}, kafka: {throughput: {100}, totalCPU: {100}}}}
	saved := results{"one-bulk": res, "one-wide": res, "three-bulk": res, "tls-bulk": res}

	// The first three targets compare with the release.
	wantVerdicts(t, saved, "one-bulk", notMeasured, notMeasured, notMeasured, holds, missed)
	wantVerdicts(t, saved, "one-wide", notMeasured, notMeasured, notMeasured, holds, holds)
	wantVerdicts(t, saved, "three-bulk", notMeasured, notMeasured, notMeasured, missed)
	wantVerdicts(t, saved, "tls-bulk", notMeasured, notMeasured, notMeasured, holds)
	wantLines(t, threeNodeTable(saved), "64 KiB batches, with TLS | CPU with kernel threads, µs/record | 55.0 | 100 | 0.55 | – |\n")
}

func TestScopeTablesSeparateThroughputFromLatency(t *testing.T) {
	saved := results{
		"scope-6": {Values: values{
			partitionScope: {throughput: {50}}, topicScope: {throughput: {45}, ofPartitionScope: {0.9}},
			spreadScope: {throughput: {25}, ofPartitionScope: {0.5}},
		}},
		"scope-32":       {Values: values{topicScope: {ofPartitionScope: {0.7}}}},
		"scope-100":      {Failed: true},
		"scope-latency":  {Values: values{noKeys: {p50: {2}}, topicScope: {p50: {3}}}},
		"scope-failover": {Values: values{topicScope: {"ms after a kill": {10}}, spreadScope: {"ms after a kill": {101}}}},
	}
	wantLines(t, scopeThroughputTable(saved),
		"---|\n| flat out, 6 partitions | MiB/s | – | 50.0 | – | 45.0 | 25.0 |\n"+
			"| flat out, 100 partitions (RUN FAILED) | MiB/s | – | – | – | – | – |\n")
	wantLines(t, scopeLatencyTable(saved), "| p50, ms | – | – | 3.00 | – |\n", "| ms after a kill | – | – | 10.0 | 101 |\n")
	wantVerdicts(t, saved, "scope-6", holds)
	wantVerdicts(t, saved, "scope-32", missed)
	wantVerdicts(t, saved, "scope-failover", holds, missed, notMeasured, notMeasured)
}

// The median of each round's ratio is 2.5 for the lag, and the ratio of the medians is 3.8.
func TestMirrorTableDividesMediansWhileTargetsCompareRounds(t *testing.T) {
	saved := results{
		"mirror": {Values: values{
			copier:        {throughput: {70, 90, 80}, p99: {190, 260, 100}},
			directProduce: {throughput: {100, 120, 160}, p99: {140, 50, 40}},
			mirrorMaker:   {throughput: {35, 30, 40}},
		}},
	}
	wantLines(t, mirrorTable(saved),
		"| catch-up, MiB/s | 80.0 | Produce: 120 (100 to 160) | 0.67 |\n| the same | 80.0 | MirrorMaker 2: 35.0 | 2.3 |\n",
		"| 190 (100 to 260) | Produce: 50.0 (40.0 to 140) | 3.8 |\n")
	wantVerdicts(t, saved, "mirror", missed, holds, holds)
}

func TestShareTableComparesKindsOfGroupAndBrokers(t *testing.T) {
	saved := results{"share-500": {Values: values{
		shareGroup.on(oncemq): {recordRate: {700}}, consumerGroup.on(oncemq): {recordRate: {1000}}, shareGroup.on(kafka): {recordRate: {600}},
	}}}
	wantLines(t, shareTable(saved), "| 500 records per fetch | records/s | 700 | 1,000 | 600 | – |\n")
	wantVerdicts(t, saved, "share-500", holds, missed)
}

func TestOutboxTableHasAbsoluteFiguresBesideItsRatios(t *testing.T) {
	saved := results{
		"outbox-backlog":  {Values: values{relay: {rowRate: {6000}}, withoutBroker: {rowRate: {10_000}}}},
		"outbox-debezium": {Values: values{relay: {rowRate: {6000}}, debezium: {rowRate: {4000}}}},
		"outbox-latency":  {Values: values{relay: {p50: {15}}}},
		"outbox-poll":     {Values: values{vacuumed: {pollTime: {400}}, notVacuumed: {pollTime: {9000}}, emptyTable: {pollTime: {200}}}},
		"outbox-memory":   {Values: values{largeBacklog: {resident: {52}}, smallBacklog: {resident: {40}}}},
	}
	wantLines(t, outboxTable(saved),
		"without a broker: 10,000 | 0.60 |", "on Kafka: 4,000 | 1.5 |", "| 15.0 | the poll interval: 20.0 | 0.75 |",
		"| 400 | an empty table: 200 | 2.0 |", "| 9,000 | an empty table: 200 | 45 |", "| 52.0 | a backlog of 100,000: 40.0 | 1.3 |")
	for name, want := range map[string]string{
		"outbox-backlog": missed, "outbox-debezium": holds, "outbox-latency": holds, "outbox-poll": holds, "outbox-memory": missed,
	} {
		wantVerdicts(t, saved, name, want)
	}
}

func TestPaymentCheckRejectsDuplicatesAndDisorder(t *testing.T) {
	for order, want := range map[string]string{"012": "<nil>", "011": "arrived twice", "021": "after payment 2", "013": "is no payment"} {
		check := newPaymentCheck("id", 3)
		var err error
		for _, digit := range order {
			id := paymentID(int(digit - '0'))
			err = errors.Join(err, check.add(&kgo.Record{
				Key: []byte("c"), Value: []byte(`{"id":"` + id + `","customer":"c"}`), Headers: []kgo.RecordHeader{{Key: "id", Value: []byte(id)}},
			}))
		}
		if !strings.Contains(fmt.Sprint(err), want) || (check.missing == 0) != (err == nil) {
			t.Errorf("payments %s: %d are missing, with error %v, want %s", order, check.missing, err, want)
		}
	}
}

func TestOnlySelectsARowOrAllWithItsPrefixOrSuffix(t *testing.T) {
	for only, want := range map[string]string{
		"mirror":       "mirror",
		"wide":         "one-wide, three-wide, tls-wide",
		"outbox,fetch": "fetch, outbox-backlog, outbox-debezium, outbox-latency, outbox-poll, outbox-memory",
	} {
		if selected, err := selectRows(rows(), only); err != nil || rowNames(selected) != want {
			t.Errorf("--only %s selects %q with error %v, want %q", only, rowNames(selected), err, want)
		}
	}
}

func TestLagEndsWithTheFirstArrivalOfTheRecord(t *testing.T) {
	at := func(end, ms int64) event { return event{end: end, at: time.UnixMilli(ms)} }
	got := lagsOf([]event{at(1, 10), at(2, 11), at(3, 30)}, []event{at(0, 5), at(1, 14), at(1, 20), at(3, 29)})
	if want := []time.Duration{4 * time.Millisecond, 18 * time.Millisecond, 0}; !slices.Equal(got, want) {
		t.Errorf("lags = %v, want %v", got, want)
	}
}

func TestCPUTimeCountsKernelThreadsButNoCompilers(t *testing.T) {
	const ms = time.Millisecond
	before := usage{processes: 100 * ms, compilers: 50 * ms, kernelThreads: map[string]time.Duration{"stays": 10 * ms, "ends": 70 * ms}}
	after := usage{processes: 1000 * ms, compilers: 450 * ms, kernelThreads: map[string]time.Duration{"stays": 30 * ms, "begins": 3 * ms}}
	if got := after.since(before).per(1000); got[cpuPerRecord] != 500 || got[totalCPU] != 523 {
		t.Errorf("got %v, want 500 µs per record, and 523 with kernel threads", got)
	}

	after.kernelThreads = nil
	if total, ok := after.since(before).per(1000)[totalCPU]; ok {
		t.Errorf("without visible kernel threads, the total is %v, want none", total)
	}
}

// The ratio of the medians would be 1.5.
func TestRatiosCompareRunsOfTheSameRound(t *testing.T) {
	var out strings.Builder
	printRatios(values{oncemq: {throughput: {10, 30, 40}}, latestRelease: {throughput: {20, 15, 50}}}, &out)
	wantLines(t, out.String(), "÷ the release  0.80 (0.50 to 2.00)  –")
}

func TestOneRecordFasterThanTheDelayFailsTheRun(t *testing.T) {
	for least, valid := range map[float64]bool{4.9: false, 5.1: true} {
		if _, err := delayedSample(bench.Latency{Count: 100, MinMs: least, P50Ms: 7}, syncDelay); (err == nil) != valid {
			t.Errorf("minimum of %v ms: error %v, want valid = %v", least, err, valid)
		}
	}
}

func TestVerdictsArePrintedButNotPublished(t *testing.T) {
	page, printed, err := runWith(t, newDocs(t), func(cfg *config) {
		for i := range cfg.rows {
			cfg.rows[i].measure = func(_ *session, _ context.Context, v values) error {
				v.add(oncemq, sample{p50: 2, p99: 8, totalCPU: 6})
				v.add(kafka, sample{p50: 1, p99: 10, totalCPU: 10})
				v.add(latestRelease, sample{p50: 1, p99: 8})
				return nil
			}
		}
	}, "--only", "one-spread,start", "--binary", "true")
	if err != nil || strings.Contains(page, "≤") {
		t.Errorf("error %v; want pages without targets:\n%s", err, page)
	}
	wantLines(t, printed,
		"p50 ≤ 1.1 × the release: 2.00 × the release, MISSED",
		"peak memory ≤ 1.1 × the release: –, not measured",
		"p99 ≤ 1 × Kafka: 0.800 × Kafka, holds",
		"CPU ≤ 1 × Kafka: 0.600 × Kafka, holds",
		"start ≤ 30 ms: –, not measured")
}

func TestFailedRowKeepsSavedAndLaterRows(t *testing.T) {
	docs := newDocs(t)
	if err := (results{"restart": {Values: values{oncemq: {readyTime: {1234}}}}}).save(docs); err != nil {
		t.Fatal(err)
	}
	broken := errors.New("broken")
	page, printed, err := runWith(t, docs, func(cfg *config) {
		for i, failure := range []error{broken, nil} {
			cfg.rows[i].measure = func(_ *session, _ context.Context, v values) error {
				v.add(oncemq, sample{readyTime: 20, resident: 800})
				return failure
			}
		}
	}, "--only", "overload,start", "--binary", "true")
	if !errors.Is(err, broken) {
		t.Errorf("run = %v, want the row's error", err)
	}
	wantLines(t, page, "(RUN FAILED) | ready, ms | 20.0 |", "| ready, ms | 1,234 |", "connections | ready, ms | 20.0 |", "--only start`", "--only overload`")
	wantLines(t, printed, "20.0 ms, RUN FAILED", "800 MiB, MISSED")
}

func TestAlternateRotatesAndDropsAFailedContender(t *testing.T) {
	s := &session{cfg: config{rounds: 3}, out: io.Discard, syncDisk: func() {}}
	var order []string
	broken := errors.New("broken")
	of := func(name string, err error) contender {
		return contender{name, func() (sample, error) {
			order = append(order, name)
			return sample{p50: 1}, err
		}}
	}
	v := values{}
	err := s.alternate(t.Context(), v, of("a", nil), of("b", nil), of("c", broken))
	if want := strings.Fields("a b c b a a b"); !slices.Equal(order, want) || !errors.Is(err, broken) || len(v["b"][p50]) != 3 || v["c"] != nil {
		t.Errorf("order %v, values %v, error %v; want %v", order, v, err, want)
	}
}

func TestExponentSeesGrowthBehindAFixedCost(t *testing.T) {
	for name, c := range map[string]struct {
		cost   func(n float64) float64
		linear bool
	}{
		"constant":  {func(float64) float64 { return 20 }, true},
		"noise":     {func(n float64) float64 { return 20 + 5*math.Sin(n) }, true},
		"linear":    {func(n float64) float64 { return 20 + n }, true},
		"quadratic": {func(n float64) float64 { return 20 + n*n/600_000 }, false},
		"missing":   {func(n float64) float64 { return 20 / (n - 100) }, false},
	} {
		v := values{}
		for _, n := range partitionsAxis.points {
			v.add(withSeparators(n), sample{resident: c.cost(float64(n))})
		}
		if got := partitionsAxis.exponent(v, resident); (got <= maxExponent) != c.linear {
			t.Errorf("%s: exponent = %.2f, want linear = %v", name, got, c.linear)
		}
	}
}

func TestInvalidFlagsAreRejected(t *testing.T) {
	for _, args := range []string{
		"--only fetch,typo", "--rounds 0", "--duration 0s", "--warmup 1h", "latency",
		"cluster --partitions 10001", "cluster --producers 0", "cluster --batch 1023", "cluster --rate 0", "cluster --duration 99ms",
		"cluster surplus", "startup --producers -1", "startup --batches 6", "startup --log-partitions 0", "tls --only latency",
		"loads --memory-limit -1", "loads --also a/oncemq,b/oncemq", "--memory-limit 256",
		"--timeline", "--payment-rate 0", "maintenance --size 2048", "maintenance --subjects typo", "maintenance --subjects kafka,kafka",
	} {
		if _, err := parseFlags(strings.Fields(args)); err == nil {
			t.Errorf("%q was accepted", args)
		}
	}
}
