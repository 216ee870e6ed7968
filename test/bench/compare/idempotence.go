//go:build linux

package main

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"time"
)

// idempotence measures the CPU time of the same requests with and without producer IDs. Each batch
// has one record, which is the worst case.
func (s *session) idempotence(ctx context.Context, v values) error {
	const partitions, burst = 6, 30
	return s.withNodes(ctx, clusterOf(1), func(n *nodes) error {
		e := n.endpoint()
		idempotent := sender{partitions: partitions, producers: partitions, value: make([]byte, recordBytes)}
		defer idempotent.close()
		if err := idempotent.open(ctx, e, "bench"); err != nil {
			return err
		}
		plain := idempotent // the same topic and connection
		plain.plain = true
		senders := []*sender{&idempotent, &plain}
		for round := range 1 + s.cfg.rounds {
			duration := 2 * s.cfg.duration
			if round == 0 { // the warm-up
				duration /= 8
			}
			cpu, err := e.cpuInBursts(ctx, duration, burst, func(side int) error { return senders[side].send(ctx, burst, burst) })
			if err != nil {
				return err
			}
			if round > 0 {
				s.record(v, oncemq, sample{cpuPerRecord: cpu[0]})
				s.record(v, notIdem, sample{cpuPerRecord: cpu[1]})
			}
		}
		return nil
	})
}

// cpuInBursts returns the microseconds of CPU time per request for two kinds of burst. Their difference
// is smaller than the drift of a machine within a second, so the two alternate with every burst. Their
// order is random, so that no periodic work falls on one side.
func (e endpoint) cpuInBursts(ctx context.Context, duration time.Duration, requests int, burst func(side int) error) (cpu [2]float64, _ error) {
	var perRequest [2][]float64
	for started := time.Now(); time.Since(started) < duration; {
		for _, side := range rand.Perm(2) {
			used, err := e.cpuDuring(func() error { return burst(side) })
			if err := errors.Join(err, ctx.Err()); err != nil {
				return cpu, err
			}
			perRequest[side] = append(perRequest[side], micros(used)/float64(requests))
		}
	}
	return [2]float64{trimmedMean(perRequest[0]), trimmedMean(perRequest[1])}, nil
}

// trimmedMean leaves out the highest tenth of xs. Those are the bursts with a checkpoint or a
// garbage collection, which are charged to either side by chance.
func trimmedMean(xs []float64) float64 {
	kept := slices.Sorted(slices.Values(xs))[:len(xs)-len(xs)/10]
	sum := 0.0
	for _, x := range kept {
		sum += x
	}
	return sum / float64(len(kept))
}
