package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/tools/verify/faultproxy"
	"github.com/oncemq/oncemq/internal/tools/verify/history"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
	"github.com/oncemq/oncemq/internal/tools/verify/wiretap"
	"github.com/oncemq/oncemq/test/internal/extproducer"
	"github.com/oncemq/oncemq/test/internal/runner"
)

const (
	readyTimeout = 30 * time.Second
	// A round may take roundTimeout plus timeoutPerRecord for each record. A slower client is
	// stuck.
	roundTimeout, timeoutPerRecord = 2 * time.Minute, 5 * time.Millisecond
	// maxProblems limits the violation messages that are kept.
	maxProblems = 10
	// maxDelay limits the proxy's delays, and maxFragment its fragments, in bytes.
	maxDelay, maxFragment = 20 * time.Millisecond, 16
)

// rates are the fault probabilities per request or response at --faults 1. A hung connection costs
// its client a timeout.
var rates = faultproxy.Rates{
	faultproxy.DropAndClose: 0.03, faultproxy.DropAndHang: 0.008, faultproxy.TruncateRequest: 0.02, faultproxy.TruncateResponse: 0.02,
	faultproxy.DelayRequest: 0.05, faultproxy.DelayResponse: 0.05, faultproxy.FragmentRequest: 0.05, faultproxy.FragmentResponse: 0.05,
}

// chaosTest is one run.
type chaosTest struct {
	cfg      config
	out      io.Writer
	dir      string                         // working directory, kept after a violation
	kcat     string                         // path, if kcat is selected
	programs map[string]extproducer.Command // the selected external clients
	broker   *brokerproc.Broker
	proxy    *faultproxy.Proxy
	tap      *wiretap.Tap

	rounds        int
	result        history.Result
	withoutOffset int64
	traffic       map[string]wiretap.Traffic // by client

	mu             sync.Mutex
	violations     []string
	violationCount int // including those not kept in violations
}

var errViolated = errors.New("guarantee violated or run inconclusive")

// violate records a violation.
func (c *chaosTest) violate(format string, args ...any) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.violationCount++; c.violationCount <= maxProblems {
		c.violations = append(c.violations, fmt.Sprintf(format, args...))
	}
}

// violated returns the violations as an error, or nil if there are none.
func (c *chaosTest) violated() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.violationCount == 0 {
		return nil
	}
	return fmt.Errorf("%w: %d violations, starting with:\n  %s", errViolated, c.violationCount, strings.Join(c.violations, "\n  "))
}

func run(ctx context.Context, cfg config, out io.Writer) (err error) {
	dir, err := os.MkdirTemp("", "oncemq-network-")
	if err != nil {
		return fmt.Errorf("create working directory: %w", err)
	}
	c := &chaosTest{cfg: cfg, out: out, dir: dir, tap: wiretap.New(), programs: make(map[string]extproducer.Command), traffic: make(map[string]wiretap.Traffic)}
	defer func() {
		if c.broker != nil {
			err = errors.Join(err, c.broker.Kill())
		}
		if c.proxy != nil {
			err = errors.Join(err, c.proxy.Close())
		}
		if err != nil {
			fmt.Fprintf(out, "kept: %s\n", dir)
			return
		}
		err = os.RemoveAll(dir)
	}()
	if err := c.prepare(ctx); err != nil {
		return err
	}
	start := time.Now()
	for {
		if err := c.round(ctx); err != nil {
			return errors.Join(err, c.violated())
		}
		if c.violated() != nil || time.Since(start) >= cfg.duration {
			break
		}
	}
	c.checkCoverage()
	err = c.violated()
	c.report(time.Since(start), err == nil)
	return err
}

// prepare finds or builds the clients and starts the broker behind the proxy.
func (c *chaosTest) prepare(ctx context.Context) (err error) {
	fmt.Fprintf(c.out, "network test: seed %d, %d records each from %s, files in %s\n",
		c.cfg.seed, c.cfg.records, strings.Join(c.cfg.clients, ", "), c.dir)
	if slices.Contains(c.cfg.clients, "kcat") {
		if c.kcat, err = exec.LookPath("kcat"); err != nil {
			return errors.New("kcat is not installed: run `apt-get install kcat` (Debian, Ubuntu) or `brew install kcat` (macOS)")
		}
	}
	for name, build := range programs {
		if slices.Contains(c.cfg.clients, name) {
			if c.programs[name], err = build(ctx, c.dir); err != nil {
				return err
			}
		}
	}
	binary, err := runner.Binary(ctx, c.cfg.binary, c.dir)
	if err != nil {
		return err
	}
	kafka, err := brokerproc.FreeAddr()
	if err != nil {
		return err
	}
	scaled := rates
	for f := range scaled {
		scaled[f] *= c.cfg.faults
	}
	c.proxy, err = faultproxy.Start(faultproxy.Options{
		Broker: kafka, Seed: c.cfg.seed, Rates: scaled, MaxDelay: maxDelay, MaxFragmentBytes: maxFragment,
		OnRequest:  c.tap.Request,
		OnResponse: func(conn uint64, frame []byte) { c.tap.Response(conn, frame) },
	})
	if err != nil {
		return err
	}
	c.broker, err = brokerproc.Start(brokerproc.Config{
		Binary: binary, Data: filepath.Join(c.dir, "data"), Kafka: kafka, Advertise: c.proxy.Addr()})
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	_, err = c.broker.AwaitReady(ctx)
	return err
}

// round runs all clients on a new topic and checks its contents.
func (c *chaosTest) round(ctx context.Context) error {
	conn, err := rawclient.Dial(c.broker.Addr(), rawclient.Options{})
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close() }()
	r := &round{}
	if r.topic, err = conn.CreateTopic(fmt.Sprintf("network-%d", c.rounds), partitions); err != nil {
		return err
	}
	c.tap.AddTopic(r.topic)
	for i := range r.histories {
		r.histories[i] = history.New()
	}
	for i, name := range c.cfg.clients {
		r.producers = append(r.producers, &producer{
			c: c, round: r, client: name, name: int32(c.rounds*len(c.cfg.clients) + i), count: c.cfg.records})
	}
	c.rounds++
	start := time.Now()
	if err := c.load(ctx, r); err != nil {
		return err
	}
	fmt.Fprintf(c.out, "round %d: clients done after %.1f s\n", c.rounds, time.Since(start).Seconds())
	result, err := r.readBack(c, conn)
	if err != nil {
		return err
	}
	c.checkRound(r, result)
	if c.violated() != nil {
		return r.dump(c)
	}
	return nil
}

// load runs the clients until all have finished.
func (c *chaosTest) load(ctx context.Context, r *round) error {
	timeout := roundTimeout + timeoutPerRecord*time.Duration(c.cfg.records)
	limited, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	var running sync.WaitGroup
	for _, p := range r.producers {
		running.Go(func() { p.produce(limited) })
	}
	done := make(chan struct{})
	go func() {
		running.Wait()
		close(done)
	}()
	select {
	case <-done:
	case <-c.broker.Done():
		cancel()
		<-done
		return fmt.Errorf("broker exited unexpectedly:\n%s", c.broker.Output())
	}
	if limited.Err() != nil && ctx.Err() == nil {
		c.violate("clients did not finish within %v", timeout) // checking the log may show why
	}
	return ctx.Err()
}

// checkRound adds a round's results to the totals and reports its violations.
func (c *chaosTest) checkRound(r *round, result history.Result) {
	want := 0
	for _, p := range r.producers {
		want += int(p.count)
		c.withoutOffset += p.withoutOffset
		c.traffic[p.client] = c.traffic[p.client].Plus(c.tap.Traffic(p.String()))
	}
	c.result = c.result.Plus(result)
	if !result.OK() {
		c.violate("history check failed: %v", result)
	}
	if result.Records != want {
		c.violate("read %d records, want %d", result.Records, want)
	}
	problems, count := c.tap.Problems()
	for _, text := range problems {
		c.violate("%s", text)
	}
	if count > len(problems) {
		c.violate("%d more of this kind", count-len(problems))
	}
	if err := c.proxy.Err(); err != nil {
		c.violate("proxy: %v", err)
	}
}

// checkCoverage requires that every kind of fault occurred and that each client resent a batch that
// was already stored. Otherwise a run without violations shows nothing.
func (c *chaosTest) checkCoverage() {
	counts := c.proxy.Counts()
	for _, f := range faultproxy.Faults() {
		if counts[f] == 0 {
			c.violate("inconclusive: %v 0 (raise --records or --faults)", f)
		}
	}
	for _, name := range c.cfg.clients {
		if c.traffic[name].Deduplicated == 0 {
			c.violate("inconclusive: %s resent no stored batch (raise --records or --faults)", name)
		}
	}
}

// report prints the results.
func (c *chaosTest) report(took time.Duration, ok bool) {
	fmt.Fprintf(c.out, "faults: %v\n", c.proxy.Counts())
	deduplicated := 0
	for _, name := range slices.Compact(slices.Sorted(slices.Values(c.cfg.clients))) {
		t := c.traffic[name]
		deduplicated += t.Deduplicated
		fmt.Fprintf(c.out, "%s: %d batches, %d resends, of which deduplicated %d, "+
			"sent ahead of a lost batch %d, retriable errors %d\n", name, t.Batches, t.Resent, t.Deduplicated, t.Early, t.Retriable)
	}
	fmt.Fprintln(c.out, c.result)
	word := "OK, every record once, in order, at the acknowledged offset"
	if !ok {
		word = "FAILED"
	}
	fmt.Fprintf(c.out, "network: %s: rounds %d, connections %d, records %d (without an offset %d), "+
		"duplicates detected %d, %.1f s, seed %d\n",
		word, c.rounds, c.proxy.Connections(), c.result.Records, c.withoutOffset, deduplicated, took.Seconds(), c.cfg.seed)
}
