package loglimit

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/base/workqueue"
)

// BurstLines is the number of lines per message and Interval that a Summarizer writes in full. It
// covers the failover of one node of three in a cluster of about 100 partitions.
const BurstLines = 50

// SummaryMessage is the message of a summary line. Its attribute "message" names the summarized
// lines, and "suppressed" counts them.
const SummaryMessage = "suppressed similar log lines"

// Breakdown selects the attributes that a summary aggregates over the suppressed lines.
type Breakdown struct {
	// Count lists attributes whose values are counted: "topic" gives by_topic="a:2900 b:50".
	Count []string
	// Sum lists integer attributes that are added up: "bytes" gives total_bytes=4096.
	Sum []string
}

// Summarizer writes bursts of info and warning lines asynchronously and in bounded form. Its
// goroutine runs only while an interval is open. It is safe for concurrent use.
type Summarizer struct {
	out       slog.Handler
	now       func() time.Time
	breakdown Breakdown
	wake      chan struct{} // capacity 1
	writer    sync.WaitGroup

	mu sync.Mutex
	// bursts are the open intervals, oldest first. Only the writer ends one, so a blocked output
	// cannot make queue grow beyond BurstLines per burst.
	bursts          []*burst
	queue           []line
	running, closed bool
}

// line is a record and the handler that writes it.
type line struct {
	out    slog.Handler
	record slog.Record
}

// NewSummarizer returns a Summarizer that writes to out. now must advance with the timers of
// package time. The caller must call Close.
func NewSummarizer(out *slog.Logger, now func() time.Time, breakdown Breakdown) *Summarizer {
	return &Summarizer{out: out.Handler(), now: now, breakdown: breakdown, wake: make(chan struct{}, 1)}
}

// Logger returns a logger whose lines are summarized. Messages must be constants, and attribute
// values must not be modified after they are logged.
func (s *Summarizer) Logger() *slog.Logger { return slog.New(&handler{s: s, out: s.out}) }

// Close writes the queued lines and the pending summaries. Later lines are written directly.
func (s *Summarizer) Close() {
	s.mu.Lock()
	s.closed = true
	workqueue.Signal(s.wake)
	s.mu.Unlock()
	s.writer.Wait()
}

// add queues or counts a line. It returns false after Close.
func (s *Summarizer) add(h *handler, r slog.Record) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return false
	}
	b := s.burstOf(r.Message)
	if b.written == BurstLines {
		b.suppress(r, h.attrs, s.breakdown)
		return true
	}
	b.written++
	s.queue = append(s.queue, line{h.out, r.Clone()})
	if !s.running {
		s.running = true
		s.writer.Go(s.run)
	}
	workqueue.Signal(s.wake)
	return true
}

// burstOf returns the open burst of a message, and starts one if necessary. The last of MaxKeys
// bursts is shared by all further messages.
func (s *Summarizer) burstOf(message string) *burst {
	for _, b := range s.bursts {
		if b.message == message {
			return b
		}
	}
	if len(s.bursts) >= MaxKeys-1 && message != other {
		return s.burstOf(other)
	}
	b := &burst{message: message, end: s.now().Add(Interval)}
	s.bursts = append(s.bursts, b)
	return b
}

// run writes lines until no burst is open. It holds no lock while it writes.
func (s *Summarizer) run() {
	for {
		lines, wait, ok := s.take()
		if !ok {
			return
		}
		for _, l := range lines {
			_ = l.out.Handle(context.Background(), l.record) // slog.Logger ignores this error too
		}
		if len(lines) == 0 {
			select {
			case <-s.wake:
			case <-time.After(wait): //nolint:forbidigo // only delays a summary
			}
		}
	}
}

// take returns the queued lines, followed by the summaries that are due. If there are none, it
// returns the time until the next burst ends, or false if the writer must exit.
func (s *Summarizer) take() (lines []line, wait time.Duration, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := s.now()
	lines, s.queue = s.queue, nil
	s.bursts = slices.DeleteFunc(s.bursts, func(b *burst) bool {
		ended := s.closed || !now.Before(b.end)
		if ended && b.suppressed > 0 {
			lines = append(lines, line{s.out, b.summary(now, s.breakdown)})
		}
		return ended
	})
	if len(s.bursts) > 0 {
		wait = s.bursts[0].end.Sub(now)
	}
	s.running = len(lines) > 0 || len(s.bursts) > 0
	return lines, wait, s.running
}

// handler is the slog.Handler of a Summarizer.
type handler struct {
	s     *Summarizer
	out   slog.Handler
	attrs []slog.Attr // from WithAttrs, for the Breakdown
}

// Enabled implements slog.Handler.
func (h *handler) Enabled(ctx context.Context, level slog.Level) bool {
	return h.out.Enabled(ctx, level)
}

// Handle implements slog.Handler. Errors are written at once, because the process may exit next.
func (h *handler) Handle(ctx context.Context, r slog.Record) error {
	if r.Level >= slog.LevelInfo && r.Level < slog.LevelError && h.s.add(h, r) {
		return nil
	}
	return h.out.Handle(ctx, r)
}

// WithAttrs implements slog.Handler.
func (h *handler) WithAttrs(attrs []slog.Attr) slog.Handler {
	all := slices.Concat(h.attrs, attrs)
	return &handler{s: h.s, out: h.out.WithAttrs(attrs), attrs: all}
}

// WithGroup implements slog.Handler.
func (h *handler) WithGroup(name string) slog.Handler {
	return &handler{s: h.s, out: h.out.WithGroup(name), attrs: h.attrs}
}

const (
	// maxValues is the number of distinct values that a summary lists for an attribute.
	maxValues = 8
	// other stands for the values or messages beyond a limit.
	other = "(other)"
)

// burst is what a Summarizer has seen of one message in the current interval.
type burst struct {
	message             string
	end                 time.Time
	written, suppressed int

	// Aggregates of the suppressed lines. The maps are keyed by attribute.
	level  slog.Level // the highest
	counts map[string]map[string]int
	sums   map[string]int64
}

// suppress counts a record, whose logger has the attributes inherited.
func (b *burst) suppress(r slog.Record, inherited []slog.Attr, by Breakdown) {
	b.suppressed++
	if b.suppressed == 1 {
		b.counts, b.sums = make(map[string]map[string]int), make(map[string]int64)
	}
	b.level = max(b.level, r.Level)
	aggregate := func(a slog.Attr) bool {
		if slices.Contains(by.Count, a.Key) {
			b.count(a.Key, a.Value.String())
		}
		if a.Value.Kind() == slog.KindInt64 && slices.Contains(by.Sum, a.Key) {
			b.sums[a.Key] += a.Value.Int64()
		}
		return true
	}
	for _, a := range inherited {
		aggregate(a)
	}
	r.Attrs(aggregate)
}

func (b *burst) count(key, value string) {
	counts := b.counts[key]
	if counts == nil {
		counts = make(map[string]int)
		b.counts[key] = counts
	}
	if counts[value] == 0 && len(counts) >= maxValues {
		value = other
	}
	counts[value]++
}

// summary returns the line that stands for the suppressed ones.
func (b *burst) summary(now time.Time, by Breakdown) slog.Record {
	r := slog.NewRecord(now, b.level, SummaryMessage, 0)
	r.Add("message", b.message, "suppressed", b.suppressed)
	for _, key := range by.Count {
		var pairs []string
		for _, value := range slices.Sorted(maps.Keys(b.counts[key])) {
			pairs = append(pairs, fmt.Sprintf("%s:%d", value, b.counts[key][value]))
		}
		if len(pairs) > 0 {
			r.Add("by_"+key, strings.Join(pairs, " "))
		}
	}
	for _, key := range by.Sum {
		if sum, ok := b.sums[key]; ok {
			r.Add("total_"+key, sum)
		}
	}
	return r
}
