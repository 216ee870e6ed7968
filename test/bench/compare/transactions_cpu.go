//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

const (
	// A log that is fetched has logRecords records, and a response has room for fetchRecords. Both
	// are multiples of txnRecords, the size of a transaction.
	logRecords, fetchRecords, txnRecords = 2048, 256, 32
	// The requests in a burst of fetches, and of produces.
	fetchBurst, produceBurst = 8, 30

	readUncommitted, readCommitted int8 = 0, 1

	producing, fetching = "produce", "fetch"
)

func fetchOn(broker string) string { return broker + ": " + fetching }

// interleave calls run for the sides 0 and 1 in turns. Their order is random, so that no periodic
// work falls on one side. It returns the number of calls for each side.
func interleave(ctx context.Context, duration time.Duration, run func(side int) error) (turns int, err error) {
	for started := time.Now(); time.Since(started) < duration; turns++ {
		for _, side := range rand.Perm(2) {
			if err := errors.Join(ctx.Err(), run(side)); err != nil {
				return 0, err
			}
		}
	}
	return turns, nil
}

// fetcher reads the beginning of a log from its leader, and discards the responses.
type fetcher struct {
	net.Conn
	client *rawclient.Client
	topic  rawclient.Topic
	buf    []byte
}

// newFetcher connects to the leader. The caller must close the fetcher.
func (p benchPartition) newFetcher() (*fetcher, error) {
	conn, err := net.Dial("tcp", p.leader.addrs[0])
	if err != nil {
		return nil, err
	}
	return &fetcher{conn, rawclient.New(conn, rawclient.Options{Timeout: waitTimeout}), p.topic, make([]byte, mib)}, nil
}

// burst sends the same fetchBurst requests at any isolation level, one at a time.
func (f *fetcher) burst(isolation int8) error {
	if err := f.SetReadDeadline(time.Now().Add(waitTimeout)); err != nil {
		return err
	}
	for i := range fetchBurst {
		req := rawclient.FetchRequest(rawclient.FetchVersion, f.topic, 0, batch.Offset(i*logRecords/2/fetchBurst), 0)
		req.IsolationLevel, req.MaxBytes = isolation, fetchRecords*recordBytes
		frame, _ := f.client.Frame(req)
		if err := f.client.SendRaw(frame); err != nil {
			return err
		}
		size, err := readFrame(f, f.buf)
		if err != nil {
			return fmt.Errorf("read fetch response: %w", err)
		}
		if least := int(req.MaxBytes) * 3 / 4; size < least { // the last batch may not fit
			return fmt.Errorf("fetch response has %d bytes, want at least %d", size, least)
		}
	}
	return nil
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

// isolationCost measures the leader's CPU time for the same fetches at both isolation levels. As
// for idempotence, the difference is smaller than the machine's drift, so they alternate in bursts.
func (p benchPartition) isolationCost(ctx context.Context, duration time.Duration) (sample, error) {
	f, err := p.newFetcher()
	if err != nil {
		return nil, err
	}
	defer f.Close()
	var perFetch [2][]float64
	_, err = interleave(ctx, duration, func(level int) error {
		used, err := p.leader.cpuDuring(func() error { return f.burst(int8(level)) })
		perFetch[level] = append(perFetch[level], micros(used)/fetchBurst)
		return err
	})
	if err != nil {
		return nil, err
	}
	usual, committed := trimmedMean(perFetch[readUncommitted]), trimmedMean(perFetch[readCommitted])
	return sample{usualCPU: usual, committedCPU: committed, extraCPU: 100 * (committed/usual - 1)}, nil
}

// cpuAgainstCommit compares the CPU time of this build with that of a commit. Each round has new
// clusters, because two processes of the same binary can differ for as long as they run.
func (s *session) cpuAgainstCommit(ctx context.Context, v values, commit string, rounds int, duration time.Duration) error {
	if err := s.buildBaseline(ctx, commit); err != nil {
		return err
	}
	cluster := func(binary string) brokerproc.ClusterConfig {
		return brokerproc.ClusterConfig{Binary: binary, Nodes: replicas, Set: []string{"auto.leader.rebalance.enable=false"}}
	}
	extra := map[string][]float64{}
	for range rounds {
		err := s.withNodes(ctx, cluster(s.cfg.baseline), func(before *nodes) error {
			return s.withNodes(ctx, cluster(s.cfg.binary), func(now *nodes) error {
				cpu, err := cpuInTurns(ctx, [2]endpoint{before.endpoint(), now.endpoint()}, duration)
				for work, perRecord := range cpu {
					s.record(v, baseline+": "+work, sample{cpuPerRecord: perRecord[0]})
					s.record(v, oncemq+": "+work, sample{cpuPerRecord: perRecord[1]})
					extra[work] = append(extra[work], 100*(perRecord[1]/perRecord[0]-1))
				}
				return err
			})
		})
		if err != nil {
			return err
		}
	}
	for work, percents := range extra {
		s.record(v, work, meanExtraCPU(percents))
	}
	return nil
}

// cpuInTurns returns the microseconds of CPU time per record that two clusters need for producing
// and for fetching. It counts all their time, including garbage collection and checkpoints.
func cpuInTurns(ctx context.Context, clusters [2]endpoint, duration time.Duration) (map[string][2]float64, error) {
	var senders [2]sender
	var fetchers [2]*fetcher
	for i, e := range clusters {
		p, err := e.newPartition(ctx, topicName)
		if err != nil {
			return nil, err
		}
		if fetchers[i], err = p.newFetcher(); err != nil {
			return nil, err
		}
		defer fetchers[i].Close()
		senders[i] = sender{topic: p.topic, partitions: 1, producers: 1, value: make([]byte, recordBytes)}
		defer senders[i].close()
		if err := senders[i].connect(p.leader, 1); err != nil {
			return nil, err
		}
		if err := senders[i].send(ctx, logRecords, produceBurst); err != nil {
			return nil, err
		}
	}
	cpu := map[string][2]float64{}
	for _, work := range []struct {
		name    string
		records int
		burst   func(side int) error
	}{
		{fetching, fetchBurst * fetchRecords, func(side int) error { return fetchers[side].burst(readUncommitted) }},
		{producing, produceBurst, func(side int) error { return senders[side].send(ctx, produceBurst, produceBurst) }},
	} {
		var turns int
		var used [2]time.Duration
		var err error
		used[0], err = clusters[0].cpuDuring(func() (err error) {
			used[1], err = clusters[1].cpuDuring(func() (err error) {
				turns, err = interleave(ctx, duration, work.burst)
				return err
			})
			return err
		})
		if err != nil {
			return nil, fmt.Errorf("%s: %w", work.name, err)
		}
		records := float64(turns * work.records)
		cpu[work.name] = [2]float64{micros(used[0]) / records, micros(used[1]) / records}
	}
	return cpu, nil
}
