package bench

import (
	"math"
	"sync"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"
)

// never is a time after the end of every measurement.
const never = time.Duration(math.MaxInt64)

// histogram holds latencies in microseconds. It is not safe for concurrent use.
type histogram struct{ *hdrhistogram.Histogram }

func newHistogram() histogram {
	return histogram{hdrhistogram.New(1, durationMax.Microseconds(), 3)}
}

func (h histogram) add(d time.Duration) {
	_ = h.RecordValue(min(max(d, 0), durationMax).Microseconds()) // fails only outside this range
}

func (h histogram) millisAt(percentile float64) float64 {
	return float64(h.ValueAtPercentile(percentile)) / 1000
}

func (h histogram) summary() Latency {
	l := Latency{
		Count: h.TotalCount(), MeanMs: math.Round(h.Mean()) / 1000, MinMs: float64(h.Min()) / 1000, MaxMs: float64(h.Max()) / 1000,
		P50Ms: h.millisAt(50), P90Ms: h.millisAt(90), P99Ms: h.millisAt(99), P999Ms: h.millisAt(99.9), Curve: []Point{},
	}
	for step := 0.0; math.Pow(10, step/10) <= float64(l.Count); step++ {
		percentile := 100 - 100/math.Pow(10, step/10)
		l.Curve = append(l.Curve, Point{percentile, h.millisAt(percentile)})
	}
	return l
}

// recorder collects one Stream. Its times count from the start of the warm-up. It is safe for
// concurrent use.
type recorder struct {
	mu       sync.Mutex
	from, to time.Duration // the window
	total    int64         // records, also outside the window
	last     time.Duration // time of the latest record in the window
	gap      time.Duration
	stream   Stream
	latency  histogram

	batches, batchBytes int64
}

func newRecorder(from, to time.Duration) *recorder {
	return &recorder{from: from, to: to, last: from, latency: newHistogram()}
}

// record counts a record that was due at one time and arrived at another.
func (r *recorder) record(due, now time.Duration, bytes int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if due >= r.from {
		r.latency.add(now - due)
	}
	r.countLocked(now, 1, int64(bytes))
}

// count counts records without a latency.
func (r *recorder) count(now time.Duration, records, bytes int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.countLocked(now, records, bytes)
}

func (r *recorder) countLocked(now time.Duration, records, bytes int64) {
	r.total += records
	if now < r.from || now >= r.to {
		return
	}
	r.stream.Records += records
	r.stream.Bytes += bytes
	r.gap, r.last = max(r.gap, now-r.last), max(r.last, now)
	second := int((now - r.from) / time.Second)
	r.extendTimeline(second + 1)
	r.stream.Timeline[second] += records
}

func (r *recorder) extendTimeline(seconds int) {
	for len(r.stream.Timeline) < seconds {
		r.stream.Timeline = append(r.stream.Timeline, 0)
	}
}

// request records the latency of a request that has just ended.
func (r *recorder) request(now, took time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if now >= r.from && now < r.to {
		r.latency.add(took)
	}
}

func (r *recorder) batch(now time.Duration, bytes int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if now >= r.from && now < r.to {
		r.batches++
		r.batchBytes += int64(bytes)
	}
}

// endWindow ends the window at the given time, unless it has ended before.
func (r *recorder) endWindow(at time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.to = max(min(r.to, at), r.from)
}

func (r *recorder) records() int64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.total
}

// percentiles returns the median and p99 so far, in milliseconds.
func (r *recorder) percentiles() (p50, p99 float64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.latency.millisAt(50), r.latency.millisAt(99)
}

// summary must be called after endWindow.
func (r *recorder) summary() *Stream {
	r.mu.Lock()
	defer r.mu.Unlock()
	window := r.to - r.from
	r.extendTimeline(int(window / time.Second))
	s := r.stream
	s.Timeline = append([]int64{}, s.Timeline[:window/time.Second]...)
	s.RecordsPerSecond = ratio(float64(s.Records), window.Seconds())
	s.MiBPerSecond = ratio(float64(s.Bytes)/(1<<20), window.Seconds())
	s.MeanBatchBytes = ratio(float64(r.batchBytes), float64(r.batches))
	s.LongestGapMs = millis(max(r.gap, r.to-r.last))
	s.Latency = r.latency.summary()
	return &s
}
