//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

// This file compares the CPU time of a share group with that of the last release without delays and
// without reservations for last attempts.

// beforeDelays is release 0.4.0.
const beforeDelays = "3b026cec"

// fetchesPerTurn is how often one node's member fetches before the other has its turn.
const fetchesPerTurn = 20

// shareCPULoad is a member that works through a backlog.
type shareCPULoad struct {
	name string
	// turnsPerSecond is the number of turns for each second of --duration.
	perFetch, turnsPerSecond int
}

var (
	singleRecordCPU = shareCPULoad{name: "one record per fetch", perFetch: 1, turnsPerSecond: 40}
	fullFetchCPU    = shareCPULoad{name: "500 records per fetch", perFetch: 500, turnsPerSecond: 10}
)

// shareCPUAgainstRelease starts new nodes for each round, like cpuAgainstCommit. They are single
// nodes, because replication would only dilute the difference.
func (s *session) shareCPUAgainstRelease(ctx context.Context, v values) error {
	if err := errors.Join(s.stopPair(), s.buildBaseline(ctx, beforeDelays)); err != nil {
		return err
	}

	extra := map[string][]float64{}
	measure := func(before, now *nodes) error {
		for _, load := range []shareCPULoad{singleRecordCPU, fullFetchCPU} {
			cpu, err := load.inTurns(ctx, [2]endpoint{before.endpoint(), now.endpoint()}, s.cfg.duration)
			if err != nil {
				return fmt.Errorf("%s: %w", load.name, err)
			}

			s.record(v, baseline+": "+load.name, sample{cpuPerRecord: cpu[0]})
			s.record(v, oncemq+": "+load.name, sample{cpuPerRecord: cpu[1]})
			extra[load.name] = append(extra[load.name], 100*(cpu[1]/cpu[0]-1))
		}
		return nil
	}

	for range 4 * s.cfg.rounds {
		err := s.withNodes(ctx, brokerproc.ClusterConfig{Binary: s.cfg.baseline, Nodes: 1}, func(before *nodes) error {
			return s.withNodes(ctx, brokerproc.ClusterConfig{Binary: s.cfg.binary, Nodes: 1}, func(now *nodes) error {
				return measure(before, now)
			})
		})
		if err != nil {
			return err
		}
	}

	for name, percents := range extra {
		s.record(v, name, meanExtraCPU(percents))
	}
	return nil
}

// inTurns returns the microseconds of CPU time per record of two nodes.
func (l shareCPULoad) inTurns(ctx context.Context, sides [2]endpoint, duration time.Duration) (cpu [2]float64, err error) {
	turns := max(int(duration.Seconds()*float64(l.turnsPerSecond)), 1)
	perTurn := fetchesPerTurn * l.perFetch

	var members [2][]groupMember
	for i, e := range sides {
		members[i], err = l.prepare(ctx, e, (turns+1)*perTurn)
		defer closeMembers(members[i])
		if err != nil {
			return cpu, err
		}
	}

	work := func() error {
		for range turns {
			for _, side := range rand.Perm(2) {
				if err := pollRecords(ctx, members[side][0], perTurn); err != nil {
					return err
				}
			}
		}
		return nil
	}

	var used [2]time.Duration
	used[0], err = sides[0].cpuDuring(func() (err error) {
		used[1], err = sides[1].cpuDuring(work)
		return err
	})

	records := float64(turns * perTurn)
	return [2]float64{micros(used[0]) / records, micros(used[1]) / records}, err
}

// prepare writes a backlog, and returns a member that has had its first turn. The caller must close
// it, also after an error.
func (l shareCPULoad) prepare(ctx context.Context, e endpoint, backlog int) ([]groupMember, error) {
	t := &pairTopic{pair: &pair{topics: l.perFetch}, endpoint: e}
	w, err := t.newWriter(ctx)
	if err != nil {
		return nil, err
	}
	defer w.Close()

	full := taskBatch(backlogBatchRecords)
	for written := 0; written < backlog; written += backlogBatchRecords {
		if err := errors.Join(ctx.Err(), w.write(full)); err != nil {
			return nil, err
		}
	}

	members, err := e.newMembers(ctx, shareGroup, w.topic, 1, fetchSize{records: int32(l.perFetch)})
	if err != nil {
		return members, err
	}
	return members, errors.Join(pollRecords(ctx, members[0], fetchesPerTurn*l.perFetch), e.settle(ctx))
}
