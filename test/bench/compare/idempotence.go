//go:build linux

package main

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"
)

// idempotence measures the CPU time of the same requests with and without producer IDs. Each batch
// has one record, which is the worst case. The difference is smaller than the drift of a machine
// within a second, so the two alternate with every burst. Their order is random, so that no
// periodic work falls on one side.
func (s *session) idempotence(ctx context.Context, v values) error {
	const partitions, burst = 6, 30
	return s.withNodes(ctx, s.oneNode(), func(n *nodes) error {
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
			var perRecord [2][]float64
			for started := time.Now(); time.Since(started) < duration; {
				for _, i := range rand.Perm(len(senders)) {
					used, err := e.cpuDuring(func() error { return senders[i].send(ctx, burst, burst) })
					if err != nil {
						return err
					}
					perRecord[i] = append(perRecord[i], micros(used)/burst)
				}
			}
			if round > 0 {
				s.record(v, oncemq, sample{cpuPerRecord: trimmedMean(perRecord[0])})
				s.record(v, notIdem, sample{cpuPerRecord: trimmedMean(perRecord[1])})
			}
		}
		return nil
	})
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
