package api_test

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/testutil/brokertest"
)

// httpCaller is one connection. Unlike http.Client, it hides no closed connection by a retry.
type httpCaller struct {
	net.Conn
	in *bufio.Reader
}

func (c httpCaller) post(path, headers, body string) (o outcome, err error) {
	const format = "POST %s HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\nContent-Length: %d\r\n%s\r\n%s"
	if _, err := fmt.Fprintf(c, format, path, len(body), headers, body); err != nil {
		return o, err
	}
	resp, err := http.ReadResponse(c.in, nil)
	if err != nil {
		return o, err
	}
	text, err := io.ReadAll(resp.Body)
	if err == nil && resp.StatusCode >= 300 {
		err = fmt.Errorf("%s: %s", resp.Status, text)
	}
	if err == nil {
		err = json.Unmarshal(text, &o)
	}
	return o, err
}

// load is 1,000 callers that post to one topic of one node.
type load struct {
	partitions int
	// keys gives each record an idempotency key, and makes every tenth a duplicate.
	keys bool
}

// start returns a function that posts records, and fails unless each new one gets its own offset.
func (l load) start(tb testing.TB, options ...brokertest.Option) func(records int) {
	check := func(err error) {
		if err != nil {
			tb.Fatal(err)
		}
	}
	b := brokertest.Start(tb, 1, append(options, brokertest.HTTP)...).Broker(1)
	callers := make([]httpCaller, 1000)
	for i := range callers {
		conn, err := net.Dial("tcp", b.HTTPAddr())
		check(err)
		tb.Cleanup(func() { conn.Close() })
		callers[i] = httpCaller{conn, bufio.NewReader(conn)}
	}
	by := map[bool]string{false: "none", true: "header"}[l.keys]
	_, err := callers[0].post("/v1/topics", "", fmt.Sprintf(`{"topic":"load","partition_count":%d,"configs":{"dedup.by":%q}}`, l.partitions, by))
	check(err)
	return func(records int) {
		var running sync.WaitGroup
		var next atomic.Int64
		var offsets sync.Map
		for _, c := range callers {
			running.Go(func() {
				for n := next.Add(1); n <= int64(records) && !tb.Failed(); n = next.Add(1) {
					var headers string
					if l.keys {
						n = n * 9 / 10
						headers = fmt.Sprintf("%s: %d\r\n", keyHeader, n)
					}
					if o, err := c.post("/v1/topics/load/records", headers, fmt.Sprintf(`{"value":"%0100d"}`, n)); err != nil {
						tb.Error(err)
					} else if first, _ := offsets.LoadOrStore([2]int64{int64(o.Partition), *o.Offset}, n); first != n {
						tb.Errorf("records %d and %d have the same offset", first, n)
					}
				}
			})
		}
		running.Wait()
	}
}

// The target is 10,000 records/s on two cores, which the callers share with the node.
func BenchmarkThousandCallers(b *testing.B) {
	cpuMicros := func() float64 {
		var usage syscall.Rusage
		_ = syscall.Getrusage(syscall.RUSAGE_SELF, &usage) // the arguments are valid
		return float64(usage.Utime.Nano()+usage.Stime.Nano()) / 1000
	}
	productionDefaults := func(_ int, cfg *broker.Config) { cfg.Settings = nil }
	for _, l := range []load{{1, false}, {12, false}, {1, true}, {12, true}} {
		b.Run(fmt.Sprintf("partitions=%d/keys=%v", l.partitions, l.keys), func(b *testing.B) {
			post := l.start(b, brokertest.OnDisk, productionDefaults)
			before := cpuMicros()
			b.ResetTimer()
			post(b.N)
			b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "records/s")
			b.ReportMetric((cpuMicros()-before)/float64(b.N), "cpu-µs/record")
		})
	}
}
