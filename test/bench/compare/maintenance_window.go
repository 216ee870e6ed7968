//go:build linux

package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/tools/bench/finetimer"
	"github.com/oncemq/oncemq/test/internal/stats"
)

// paymentBytes is the size of a payment's value.
const paymentBytes = 200

// timing is a payment or a bare sync. Its latency counts from when it was due.
type timing struct {
	due     time.Time
	latency time.Duration
	// memoryReports is the result of readMemoryReports after a bare sync.
	memoryReports int64
}

func (t timing) done() time.Time { return t.due.Add(t.latency) }

func (t timing) dueIn(from, until time.Time) bool { return !t.due.Before(from) && t.due.Before(until) }

// latenciesIn returns the latencies of what was due from one time until before another, in
// milliseconds.
func latenciesIn(timings []timing, from, until time.Time) (latencies []float64) {
	for _, t := range timings {
		if t.dueIn(from, until) {
			latencies = append(latencies, millis(t.latency))
		}
	}
	return latencies
}

// window has the times of a run. It opens when the work begins, and stays open after the work until
// the disk is calm, because writeback and discards can come seconds later.
type window struct{ opened, workEnded, closed time.Time }

// measureWindow measures the payments and the bare sync beside a work.
func (c *paymentCluster) measureWindow(ctx context.Context, w work) (sample, error) {
	probe, err := startBareSync(c.scratch)
	if err != nil {
		return nil, err
	}

	var win window
	payments, err := c.whilePaying(ctx, c.cfg.maintenance.rate, func() (err error) {
		win, err = c.runInWindow(ctx, w, probe)
		return err
	})
	syncs := probe.stop()
	if err != nil {
		return nil, err
	}

	if c.cfg.maintenance.timeline {
		c.printTimeline(win, payments, syncs)
	}
	return win.summarize(payments, syncs)
}

func (c *paymentCluster) runInWindow(ctx context.Context, w work, probe *bareSync) (win window, err error) {
	// The preparation's own writes and discards must be over.
	calm := c.cfg.duration / 2
	if _, err := probe.awaitCalm(ctx, calm); err != nil {
		return win, err
	}

	win.opened = time.Now()
	if err := w.do(c, ctx); err != nil {
		return win, err
	}
	win.workEnded = time.Now()

	c.syncDisk()
	win.closed, err = probe.awaitCalm(ctx, calm)
	return win, err
}

// summarize returns the measures of a run. All but p99UntilCalm cover only the time of the work, so
// that the idle time after a short work does not lower them.
func (win window) summarize(payments, syncs []timing) (sample, error) {
	measured := max(win.workEnded.Sub(win.opened), 2*bareSyncInterval) // a work may end between two syncs
	inWork := func(timings []timing) []float64 { return latenciesIn(timings, win.opened, win.opened.Add(measured)) }
	paid, synced := inWork(payments), inWork(syncs)
	if len(paid) == 0 || len(synced) == 0 {
		return nil, errors.New("no payment or no bare sync was due during the work; raise --payment-rate")
	}

	got := sample{
		p50: stats.Percentile(paid, 50), p99: stats.Percentile(paid, 99), slowest: slices.Max(paid),
		p99UntilCalm: stats.Percentile(latenciesIn(payments, win.opened, win.closed), 99),
		bareSyncP99:  stats.Percentile(synced, 99), elapsedTime: win.workEnded.Sub(win.opened).Seconds(),
	}

	// A work that lies wholly within a host stall keeps its figures.
	paidOutside, syncedOutside := inWork(outsideHostStalls(payments, syncs)), inWork(outsideHostStalls(syncs, syncs))
	got[inHostStalls] = 100 * float64(len(paid)-len(paidOutside)) / float64(len(paid))
	if len(paidOutside) == 0 || len(syncedOutside) == 0 {
		paidOutside, syncedOutside = paid, synced
	}
	got[p99NoStalls] = stats.Percentile(paidOutside, 99)
	got[bareSyncNoStalls] = stats.Percentile(syncedOutside, 99)
	return got, nil
}

func (c *paymentCluster) printTimeline(win window, payments, syncs []timing) {
	const interval = 500 * time.Millisecond
	outside := outsideHostStalls(payments, syncs)
	for from := win.opened; from.Before(win.closed); from = from.Add(interval) {
		highest := func(timings []timing) float64 {
			return slices.Max(append(latenciesIn(timings, from, from.Add(interval)), 0))
		}

		phase := "work"
		if from.After(win.workEnded) {
			phase = "after"
		}
		fmt.Fprintf(c.out, "    %5.1f s %-5s payment %7.1f ms, without host stalls %7.1f ms, bare sync %7.1f ms\n",
			from.Sub(win.opened).Seconds(), phase, highest(payments), highest(outside), highest(syncs))
	}
}

// whilePaying sends payments at a fixed rate while f runs, and returns when all that were due are
// acknowledged.
func (c *paymentCluster) whilePaying(ctx context.Context, rate int, f func() error) ([]timing, error) {
	// With the client's default backoffs, a change of leader would mostly measure those. Without
	// AlwaysRetryEOF, it fails a payment if a node stops before its first response on a connection.
	client, err := c.brokers.endpoint().newClient(kgo.DefaultProduceTopic(paymentTopic),
		kgo.RecordPartitioner(kgo.RoundRobinPartitioner()), kgo.ProducerLinger(0), kgo.MaxBufferedRecords(1<<20),
		kgo.MetadataMinAge(pollInterval), kgo.RetryBackoffFn(func(int) time.Duration { return pollInterval }),
		kgo.AlwaysRetryEOF())
	if err != nil {
		return nil, err
	}
	defer client.Close()

	p := &payer{client: client, value: newPayload()[:paymentBytes], nextKey: rand.Uint64()}
	for range paymentPartitions {
		p.send(ctx, time.Now())
	}
	if err := p.flush(ctx); err != nil {
		return nil, err
	}

	var ended atomic.Pointer[time.Time]
	isDue := func(due time.Time) bool { return ended.Load() == nil || due.Before(*ended.Load()) }
	sent := make(chan error, 1)
	go func() { sent <- p.sendAtRate(ctx, rate, isDue) }()
	err = f()
	ended.Store(new(time.Now()))
	if err != nil {
		client.Close() // the sender may be waiting for a cluster that has failed
		<-sent
		return nil, err
	}

	if err := cmp.Or(<-sent, p.flush(ctx)); err != nil {
		return nil, err
	}
	return p.acknowledged, nil
}

// payer sends payments, each with a new idempotency key.
type payer struct {
	client  *kgo.Client
	value   []byte
	nextKey uint64

	mu           sync.Mutex
	acknowledged []timing
	failure      error
}

func (p *payer) send(ctx context.Context, due time.Time) {
	p.nextKey++
	record := &kgo.Record{Value: p.value, Headers: []kgo.RecordHeader{{Key: keyHeader, Value: appendKey(nil, p.nextKey)}}}

	p.client.Produce(ctx, record, func(_ *kgo.Record, err error) {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.acknowledged = append(p.acknowledged, timing{due: due, latency: time.Since(due)})
		p.failure = cmp.Or(p.failure, err)
	})
}

// sendAtRate sends each payment when it is due, as long as more accepts that time.
func (p *payer) sendAtRate(ctx context.Context, rate int, more func(due time.Time) bool) error {
	// Go's timers are up to 1 ms late, which would bring all ratios closer to 1.
	timer, err := finetimer.New(ctx)
	if err != nil {
		return err
	}
	defer timer.Close()

	for due := time.Now(); more(due); due = due.Add(time.Second / time.Duration(rate)) {
		if err := timer.SleepUntil(due); err != nil {
			return err
		}
		p.send(ctx, due)
	}
	return nil
}

func (p *payer) flush(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	err := p.client.Flush(ctx)

	p.mu.Lock()
	defer p.mu.Unlock()
	if err = cmp.Or(err, p.failure); err != nil {
		return fmt.Errorf("send payments: %w", err)
	}
	return nil
}
