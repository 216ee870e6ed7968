//go:build linux

package main

import (
	"context"
	"time"
)

// idempotence measures the CPU time of the same requests with and without producer IDs. Each batch
// has one record, which is the worst case. The difference is smaller than the drift of a machine
// within seconds, so the two alternate every few milliseconds.
func (s *session) idempotence(ctx context.Context, v values) error {
	const partitions, burst, slice = 6, 30, 300
	return s.withNodes(ctx, s.oneNode(), func(n *nodes) error {
		e := n.endpoint()
		senders := make([]*sender, 2)
		for i := range senders {
			senders[i] = &sender{partitions: partitions, producers: partitions, value: make([]byte, recordBytes), plain: i == 1}
			defer senders[i].close()
		}
		if err := senders[0].open(ctx, e, "bench"); err != nil {
			return err
		}
		senders[1].topic = senders[0].topic
		if err := senders[1].connect(e, 1); err != nil {
			return err
		}
		for round := range 1 + s.cfg.rounds { // the first is the warm-up
			var perRecord [2][]float64
			for started := time.Now(); time.Since(started) < s.cfg.duration; {
				for _, i := range []int{0, 1, 1, 0} {
					used, err := e.cpuDuring(func() error { return senders[i].send(ctx, slice, burst) })
					if err != nil {
						return err
					}
					perRecord[i] = append(perRecord[i], micros(used)/slice)
				}
			}
			if round > 0 {
				// The median leaves out checkpoints, which would be charged to either side by chance.
				s.record(v, oncemq, sample{cpuPerRecord: median(perRecord[0])})
				s.record(v, notIdem, sample{cpuPerRecord: median(perRecord[1])})
			}
		}
		return nil
	})
}
