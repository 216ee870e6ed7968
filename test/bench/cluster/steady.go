package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// interval summarizes a period of producing at a fixed rate.
type interval struct {
	took        time.Duration
	rate, least float64 // value bytes per second: mean and worst second
	// measured from a batch's due time, so that time blocked in the producer counts
	p99 time.Duration
	gap time.Duration // longest time without an acknowledgment
}

func (s interval) String() string {
	return fmt.Sprintf("%.1f s, %s, worst second %s, p99 %v, longest gap %v", s.took.Seconds(), mib(s.rate), mib(s.least), rounded(s.p99), rounded(s.gap))
}

// summarize builds an interval from the ascending times and the latencies of acknowledgments of
// bytes each.
func summarize(took time.Duration, bytes float64, ackTimes, latencies []time.Duration) interval {
	s := interval{took: took, rate: bytes * float64(len(ackTimes)) / took.Seconds(), p99: percentile(slices.Sorted(slices.Values(latencies)), 99)}
	seconds := make([]float64, took/time.Second) // whole seconds only
	var last time.Duration
	for _, at := range ackTimes {
		s.gap, last = max(s.gap, at-last), at
		if i := int(at / time.Second); i < len(seconds) {
			seconds[i] += bytes
		}
	}
	s.least = slices.Min(append(seconds, s.rate))
	return s
}

// steady writes rate bytes per second to partition 0, one batch per producer in turn, until during
// returns.
func (l *load) steady(ctx context.Context, rate float64, during func() error) (interval, error) {
	row := max(l.batch/len(l.value), 1)
	bytes := float64(row * len(l.value))
	every := time.Duration(bytes / rate * float64(time.Second))
	ctx, abort := context.WithCancel(ctx)
	defer abort()
	going, stop := context.WithCancel(ctx)
	var running sync.WaitGroup
	var failed firstError
	var mu sync.Mutex // guards ackTimes and latencies
	var ackTimes, latencies []time.Duration
	startedAt := time.Now()
	for i, client := range l.producers {
		running.Go(func() {
			for turn := i; ; turn += len(l.producers) {
				due := startedAt.Add(time.Duration(turn) * every)
				if sleep(going, time.Until(due)) != nil {
					break
				}
				for range row - 1 {
					client.Produce(ctx, l.record(0), func(_ *kgo.Record, err error) { failed.note(err) })
				}
				client.Produce(ctx, l.record(0), func(_ *kgo.Record, err error) {
					failed.note(err)
					mu.Lock()
					defer mu.Unlock()
					ackTimes, latencies = append(ackTimes, time.Since(startedAt)), append(latencies, time.Since(due))
				})
			}
			failed.note(client.Flush(ctx))
		})
	}
	err := during()
	stop()
	defer time.AfterFunc(settleTimeout, abort).Stop()
	running.Wait()
	mu.Lock()
	defer mu.Unlock()
	return summarize(time.Since(startedAt), bytes, ackTimes, latencies), errors.Join(err, failed.get())
}
