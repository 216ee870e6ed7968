//go:build integration

package e2e

import (
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/testutil/brokershim"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

func startBench(t *testing.T, addr, flags string) *toolRun {
	t.Helper()
	return startTool(t, "bench", addr, flags)
}

func TestBenchPrintsTablesAndPlot(t *testing.T) {
	t.Parallel()
	plot := filepath.Join(t.TempDir(), "latency.svg")
	run := startBench(t, sharedBroker(t).Addr(), "e2e --rate 1000 --records 20 -p 2 --record-size 1KiB --plot "+plot)
	run.finish(0, `^e2e at 1,000 records/s .* 2 partitions, replication factor 1\n1 producer, records of 1,024 bytes, acks=all, idempotence on`,
		`\nproduce +20 `, `\nconsume +20 `, `\nend to end( +\d+\.\d{3}){6}\n`, `\nsend delay `, `\noncemq bench +\d`)
	if svg, err := os.ReadFile(plot); err != nil || strings.Count(string(svg), "<polyline") != 3 || run.topicExists() {
		t.Errorf("want a plot of three lines and no topic; got %v:\n%s", err, svg)
	}
	startBench(t, sharedBroker(t).Addr(), "consume -p 1 --fill 10KiB --warmup 0 --duration 20ms").finish(0, `^consume flat out`, `\nfetch request `)
}

func TestBenchSignalsPrintResultAndDeleteTopic(t *testing.T) {
	t.Parallel()
	for _, signal := range []os.Signal{os.Interrupt, syscall.SIGTERM} {
		run := startBench(t, sharedBroker(t).Addr(), "--rate 10 -p 1 --duration 1h")
		run.await("using topic")
		run.signal(signal)
		if run.finish(130, `THROUGHPUT`, `interrupted`); run.topicExists() {
			t.Errorf("the topic exists after %v", signal)
		}
	}
}

// afterPriming passes all Produce requests but the first to handle.
func afterPriming(handle brokershim.Handler) brokershim.Handler {
	var requests atomic.Int64
	return brokershim.On(func(req *kmsg.ProduceRequest, forward brokershim.Forward) kmsg.Response {
		if requests.Add(1) == 1 {
			return forward(req)
		}
		return handle(req, forward)
	})
}

func TestBenchFailedRecordsFailTheRun(t *testing.T) {
	t.Parallel()
	addr := shimmed(t, afterPriming(brokershim.OnBatch(func(rawclient.Batch, storeFunc) brokershim.Result {
		return brokershim.Respond(kerr.InvalidRecord.Code, -1)
	})))
	run := startBench(t, addr, "--records 3 -p 1 --json")
	if run.finish(1, `"failed":3`, `failed records: 3`, `INVALID_RECORD`); run.topicExists() {
		t.Error("the topic exists after the failure")
	}
}

func TestBenchSecondInterruptEndsWaitForSilentBroker(t *testing.T) {
	t.Parallel()
	addr := shimmed(t, afterPriming(func(kmsg.Request, brokershim.Forward) kmsg.Response { return nil }))
	run := startBench(t, addr, "-p 1 --in-flight 3 --warmup 0 --timeout 1h --json")
	run.await("records/s")
	run.signal(os.Interrupt)
	run.await("interrupt again")
	run.signal(os.Interrupt)
	run.finish(130, `"unacknowledged":3`)
	if run.topicExists() && !strings.Contains(run.stderr, "oncemq topic delete") {
		t.Errorf("the topic exists, without advice:\n%s", run.stderr)
	}
}

func TestBenchRejectsBadInputBeforeConnecting(t *testing.T) {
	t.Parallel()
	addr := shimmed(t, func(req kmsg.Request, forward brokershim.Forward) kmsg.Response {
		t.Errorf("got a request with API key %d", req.Key())
		return forward(req)
	})
	for flags, want := range map[string]string{
		"prodcue":                          `expected one mode`,
		"--rate -1":                        `--rate: invalid value -1`,
		"--duration 0":                     `--duration: .* must be positive`,
		"--record-size 1x":                 `--record-size`,
		"e2e --record-size 8":              `at least 16`,
		"e2e --consumers 7":                `at most the number of partitions, 6`,
		"--producers 5000 -p 1000":         `at most 1000 with 1000 partitions`,
		"--in-flight 100000000":            `--in-flight: invalid value`,
		"consume --rate 5":                 `--rate does not apply in consume mode`,
		"--topic a -p 3":                   `mutually exclusive`,
		"--topic-config a":                 `--topic-config`,
		"--pid 0":                          `--pid: `,
		"--plot " + t.TempDir() + "/a/b.c": `--plot: cannot write`,
	} {
		startBench(t, addr, flags).finish(2, want)
	}
}
