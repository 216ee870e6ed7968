//go:build linux

package main

import (
	"context"
	"time"
)

const (
	// A log that is fetched has logRecords records, and a response has room for fetchRecords. Both
	// are multiples of txnRecords, the size of a transaction.
	logRecords, fetchRecords, txnRecords = 2048, 256, 32
	// fetchBurst is the number of requests in a burst.
	fetchBurst = 8

	readUncommitted, readCommitted int8 = 0, 1
)

func fetchOn(broker string) string { return broker + ": fetch" }

// burst sends the same fetchBurst requests at any isolation level, one at a time.
func (f *fetcher) burst(isolation int8) (err error) {
	const size = fetchRecords * recordBytes
	for i := 0; i < fetchBurst && err == nil; i++ {
		err = f.fetch(i*logRecords/2/fetchBurst, isolation, size*3/4, size) // the last batch may not fit
	}
	return err
}

// writeTransactions fills the log with committed transactions.
func (p benchPartition) writeTransactions(ctx context.Context) error {
	return p.withProducer(ctx, newProtocol, true, func(ctx context.Context, w *txnProducer) error {
		for range logRecords / txnRecords {
			if _, err := w.write(ctx, txnRecords); err != nil {
				return err
			}
		}
		return nil
	})
}

// isolationCost measures the leader's CPU time for the same fetches at both isolation levels.
func (p benchPartition) isolationCost(ctx context.Context, duration time.Duration) (sample, error) {
	f, err := newFetcher(p.leader.addrs[0], p.topic, mib, duration)
	if err != nil {
		return nil, err
	}
	defer f.Close()

	cpu, err := p.leader.cpuInBursts(ctx, duration, fetchBurst, func(level int) error { return f.burst(int8(level)) })
	if err != nil {
		return nil, err
	}
	usual, committed := cpu[readUncommitted], cpu[readCommitted]
	return sample{usualCPU: usual, committedCPU: committed, extraCPU: 100 * (committed/usual - 1)}, nil
}
