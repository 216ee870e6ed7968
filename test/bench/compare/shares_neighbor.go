//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// neighborLoad is a consumer that reads a partition again and again, while a group follows its writer.
// The group has read each batch before the next was written, so a share group has left a frame
// between any two.
type neighborLoad struct{ batchRecords int }

const (
	// The consumer reads neighborBatches for each second of --duration.
	neighborBatches = 500
	// neighborInterval is the time between two batches during a run.
	neighborInterval = 5 * time.Millisecond
	// neighborTurn is how long one kind of group is measured before the other. A machine's speed
	// changes within seconds by more than they differ.
	neighborTurn = 100 * time.Millisecond
)

func (l neighborLoad) measure(s *session, ctx context.Context, v values) error {
	p, err := s.startGroupPair(ctx)
	if err != nil {
		return err
	}

	for round := range s.cfg.rounds {
		for _, broker := range []string{oncemq, kafka} {
			if err := l.run(ctx, s, v, p, broker); err != nil {
				return fmt.Errorf("%s, round %d: %w", broker, round+1, err)
			}
		}
	}
	return nil
}

// run measures both kinds of group on one broker, in turns. Each run has new topics, because OnceMQ
// uses sendfile only for batches of the last minute, and frames cost the most in comparison with that.
func (l neighborLoad) run(ctx context.Context, s *session, v values, p *pair, broker string) (err error) {
	var neighbors []*neighbor
	for _, kind := range []groupKind{shareGroup, consumerGroup} {
		t := &pairTopic{pair: p, endpoint: p.endpointOf(broker)}
		defer func() { err = errors.Join(err, t.delete(ctx)) }()

		n := &neighbor{neighborLoad: l, kind: kind, endpoint: t.endpoint, batches: int(s.cfg.duration.Seconds() * neighborBatches)}
		defer n.close()
		if err := n.prepare(ctx, t); err != nil {
			return fmt.Errorf("%s: %w", kind, err)
		}
		neighbors = append(neighbors, n)
	}

	s.syncDisk()
	for range s.cfg.duration / neighborTurn {
		for _, n := range neighbors {
			if err := n.takeTurn(ctx); err != nil {
				return fmt.Errorf("%s: %w", n.kind, err)
			}
		}
	}

	for _, n := range neighbors {
		s.record(v, n.kind.on(broker), sample{recordRate: n.records / n.elapsed.Seconds(), cpuPerRecord: micros(n.cpu) / n.records})
	}
	return nil
}

// neighbor is the consumer beside one group, with the totals of its turns.
type neighbor struct {
	neighborLoad
	kind     groupKind
	endpoint endpoint
	batches  int // the consumer reads this many from the start of the log
	group    *follower
	consumer *consumerMember

	records      float64
	elapsed, cpu time.Duration
}

// prepare writes the batches and connects the consumer.
func (n *neighbor) prepare(ctx context.Context, t *pairTopic) (err error) {
	if n.group, err = t.newFollower(ctx, n.kind); err != nil {
		return err
	}
	for range n.batches {
		if err := n.group.step(ctx, n.batchRecords); err != nil {
			return err
		}
	}

	conn, err := t.dial()
	if err != nil {
		return err
	}

	// The limit keeps a fetch from growing with the batches that the turns add.
	maxBytes := min(n.batches*len(taskBatch(n.batchRecords)), mib)
	n.consumer = &consumerMember{Client: conn, topic: n.group.topic, maxBytes: int32(maxBytes)}
	return n.group.rest()
}

func (n *neighbor) close() {
	if n.group != nil {
		n.group.close()
	}
	if n.consumer != nil {
		_ = n.consumer.Close() // every response has been read, or has failed
	}
}

// takeTurn lets the consumer read and the group follow for neighborTurn. The consumer does not commit,
// because that would hide the cost of its fetches.
func (n *neighbor) takeTurn(ctx context.Context) error {
	running, stop := context.WithTimeout(ctx, neighborTurn)
	defer stop()
	followed := make(chan error, 1)
	go func() {
		followed <- every(running, neighborInterval, func() error { return n.group.step(ctx, n.batchRecords) })
	}()

	used, err := n.endpoint.cpuDuring(func() error {
		started := time.Now()
		defer func() { n.elapsed += time.Since(started) }()

		for running.Err() == nil {
			records, err := n.consumer.fetch(0)
			if err != nil {
				return err
			}
			n.records += float64(len(records))
			if n.consumer.next >= int64(n.batches*n.batchRecords) {
				n.consumer.next = 0
			}
		}
		return nil
	})
	n.cpu += used

	stop()
	return errors.Join(err, <-followed, ctx.Err())
}
