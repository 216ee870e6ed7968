package bench

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/base/workqueue"
)

// sampleInterval is the time between samples of memory and checks for a stall.
const sampleInterval = 100 * time.Millisecond

// measurement is one call of Measure. Its times count from start.
type measurement struct {
	session *Session
	cfg     Config
	id      uint64 // tells this measurement's records from others in the topic
	start   time.Time
	end     atomic.Int64 // of the window; see windowEnd

	produced, consumed *recorder
	meters             []*meter // this process, and then cfg.PIDs
	interrupted        bool

	claimed, inFlight, failed, fetchErrors atomic.Int64
	firstError                             atomic.Pointer[error]

	// These belong to sendAtRate until it returns.
	sendDelay histogram
	unsent    int64

	// Once the senders have returned, changed signals that the measurement may be complete.
	sent    atomic.Bool
	changed chan struct{}
}

// Measure runs a load and waits for its last records. If records failed, the cluster stalled, a
// process in load.PIDs exited or ctx ended, it returns an error together with the result so far.
// Records may then still be in flight, so the session is only good for Close.
func (s *Session) Measure(ctx context.Context, load Load) (*Result, error) {
	cfg := s.cfg.withLoad(load)
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	return s.runMeasurement(ctx, cfg)
}

func (s *Session) runMeasurement(ctx context.Context, cfg Config) (*Result, error) {
	consumers, err := s.newConsumers(ctx, cfg.Mode)
	defer func() {
		for _, c := range consumers {
			c.client.Close()
		}
	}()
	if err != nil {
		return nil, err
	}
	m := newMeasurement(s, cfg)
	s.current.Store(m)
	defer s.current.Store(nil)

	work, abort := context.WithCancelCause(ctx)
	defer abort(nil)
	window, endWindow := context.WithCancel(work)
	defer endWindow()
	m.sampleProcesses() // without a warm-up, the window begins now
	var running sync.WaitGroup
	for _, c := range consumers {
		if cfg.Mode == Consume {
			running.Go(func() { c.reread(window, m) })
		} else {
			running.Go(func() { c.follow(work, m) })
		}
	}
	running.Go(func() {
		if err := m.send(work, window); err != nil {
			abort(err)
		}
		m.sent.Store(true)
		m.notify()
	})

	err = m.watchWindow(work)
	m.endWindow()
	endWindow()
	if err == nil {
		err = m.drain(work)
	}
	abort(nil)
	running.Wait()
	result := m.result()
	return result, errors.Join(err, m.err(result))
}

func newMeasurement(s *Session, cfg Config) *measurement {
	end := never
	if cfg.Duration > 0 {
		end = cfg.Warmup + cfg.Duration
	}
	m := &measurement{
		session: s, cfg: cfg, id: rand.Uint64(), changed: make(chan struct{}, 1), meters: []*meter{{}},
		produced: newRecorder(cfg.Warmup, end), consumed: newRecorder(cfg.Warmup, end), sendDelay: newHistogram(),
	}
	for _, pid := range cfg.PIDs {
		m.meters = append(m.meters, &meter{pid: pid})
	}
	m.end.Store(int64(end))
	m.start = time.Now()
	return m
}

func (m *measurement) now() time.Duration { return time.Since(m.start) }

// windowEnd returns the planned end of the window, or the actual one once it has ended.
func (m *measurement) windowEnd() time.Duration { return time.Duration(m.end.Load()) }

func (m *measurement) notify() {
	if m.sent.Load() {
		workqueue.Signal(m.changed)
	}
}

func (m *measurement) fail(counter *atomic.Int64, err error) {
	m.firstError.CompareAndSwap(nil, &err)
	counter.Add(1)
}

// send returns when all records of the load are handed to the producers.
func (m *measurement) send(ctx, window context.Context) error {
	switch {
	case m.cfg.Mode == Consume:
		<-window.Done()
	case m.cfg.Rate > 0:
		return m.sendAtRate(ctx, window)
	default:
		var running sync.WaitGroup
		for _, s := range m.newSenders() {
			running.Go(func() { s.sendFlatOut(window) })
		}
		running.Wait()
	}
	return nil
}

// unread returns the number of acknowledged records that the consumers have yet to receive.
func (m *measurement) unread() int64 {
	if m.cfg.Mode != EndToEnd {
		return 0
	}
	return max(m.produced.records()-m.consumed.records(), 0)
}

func (m *measurement) complete() bool {
	return m.sent.Load() && m.inFlight.Load() == 0 && m.unread() == 0
}

// watchWindow samples the processes until the window is over. It fails if the cluster stalls.
func (m *measurement) watchWindow(ctx context.Context) error {
	ticker := time.NewTicker(sampleInterval)
	defer ticker.Stop()
	begun, ended := time.After(m.cfg.Warmup-m.now()), time.After(m.windowEnd()-m.now())
	var progressed time.Duration
	var seen int64
	for {
		select {
		case <-begun:
			m.sampleProcesses()
		case <-ended:
			return nil
		case <-m.changed:
			if m.cfg.Records > 0 && m.complete() {
				return nil
			}
		case <-m.cfg.Stop:
			m.interrupted = true
			return nil
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-ticker.C:
			m.sampleProcesses()
			// A low rate leaves the cluster with nothing to do between two records.
			idle := m.cfg.Mode != Consume && m.inFlight.Load() == 0 && m.unread() == 0 && m.failed.Load() == 0
			if records := m.primary().records(); records > seen || idle {
				seen, progressed = records, m.now()
			} else if m.now()-progressed > m.cfg.Timeout {
				return m.session.timeoutError("no progress")
			}
		}
	}
}

func (m *measurement) sampleProcesses() {
	if m.now() >= m.cfg.Warmup {
		for _, meter := range m.meters {
			meter.sample()
		}
	}
}

func (m *measurement) endWindow() {
	end := min(m.now(), m.windowEnd())
	m.end.Store(int64(end))
	m.produced.endWindow(end)
	m.consumed.endWindow(end)
	m.sampleProcesses()
}

// drain waits for the last records. Those that miss the timeout show up as failures.
func (m *measurement) drain(ctx context.Context) error {
	timeout := time.After(m.cfg.Timeout)
	for !m.complete() {
		select {
		case <-m.changed:
		case <-timeout:
			return nil
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return nil
}

// primary returns the recorder of the work that the mode is about.
func (m *measurement) primary() *recorder {
	if m.cfg.Mode == Consume {
		return m.consumed
	}
	return m.produced
}

func (m *measurement) result() *Result {
	c, window := m.cfg, max(m.windowEnd()-m.cfg.Warmup, 0)
	r := &Result{
		Mode: c.Mode, Topic: c.Topic, Partitions: c.Partitions, ReplicationFactor: c.ReplicationFactor,
		Producers: len(m.session.producers), RecordBytes: c.RecordBytes, BatchBytes: c.BatchBytes, LingerMs: millis(c.Linger),
		Idempotence: c.Idempotence, Compression: c.Compression, Rate: c.Rate, Burst: c.Burst, InFlight: c.InFlight,
		WarmupMs: millis(c.Warmup), DurationMs: millis(window), Interrupted: m.interrupted, Processes: []Usage{},
		Failures: Failures{
			Failed: m.failed.Load(), Unacknowledged: m.inFlight.Load(), Unsent: m.unsent, Unread: m.unread(), FetchErrors: m.fetchErrors.Load(),
		},
	}
	var work *Stream
	if c.Mode != Produce {
		r.Consumers, r.Consume = c.Consumers, m.consumed.summary()
		work = r.Consume
	}
	if c.Mode != Consume {
		r.Produce = m.produced.summary()
		work = r.Produce
		if c.Rate > 0 {
			r.SendDelay = new(m.sendDelay.summary())
		}
	}
	r.Generator = sumUsage(window, work, m.meters[0])
	for _, meter := range m.meters[1:] {
		u := sumUsage(window, work, meter)
		u.PID = meter.pid
		r.Processes = append(r.Processes, u)
	}
	if len(c.PIDs) > 0 {
		r.Brokers = new(sumUsage(window, work, m.meters[1:]...))
	}
	return r
}

// err describes the failures of a result.
func (m *measurement) err(r *Result) error {
	var errs []error
	for _, f := range []struct {
		count int64
		what  string
	}{
		{r.Failures.Failed, "failed records"},
		{r.Failures.Unacknowledged, "records without an acknowledgment"},
		{r.Failures.Unsent, "records that were due but not sent"},
		{r.Failures.Unread, "acknowledged records that were not read"},
		{r.Failures.FetchErrors, "fetch errors"},
	} {
		if f.count > 0 {
			errs = append(errs, fmt.Errorf("%s: %d", f.what, f.count))
		}
	}
	if first := m.firstError.Load(); first != nil {
		errs = append(errs, fmt.Errorf("first error: %w", *first))
	}
	for _, meter := range m.meters {
		if meter.err != nil {
			errs = append(errs, fmt.Errorf("CPU time and memory are incomplete: %w", meter.err))
		}
	}
	return errors.Join(errs...)
}

// Progress is the state of a running measurement.
type Progress struct {
	Elapsed  time.Duration // since the start of the warm-up
	Draining bool          // the window is over
	Records  int64         // acknowledged, or read in Consume mode; includes the warm-up
	InFlight int64
	Errors   int64
	// The latencies in the window so far: of Result.Produce in Produce mode, else of Result.Consume.
	P50Ms, P99Ms float64
}

// Progress returns the state of the running measurement, or false if there is none.
func (s *Session) Progress() (Progress, bool) {
	m := s.current.Load()
	if m == nil {
		return Progress{}, false
	}
	p := Progress{Elapsed: m.now(), Records: m.primary().records(), InFlight: m.inFlight.Load(), Errors: m.failed.Load() + m.fetchErrors.Load()}
	p.Draining = p.Elapsed >= m.windowEnd()
	if m.cfg.Mode == Produce {
		p.P50Ms, p.P99Ms = m.produced.percentiles()
	} else {
		p.P50Ms, p.P99Ms = m.consumed.percentiles()
	}
	return p, true
}
