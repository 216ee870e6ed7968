package txnload

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/tools/verify/workload"
)

const (
	// pollInterval is the wait after a fetch without progress.
	pollInterval = 20 * time.Millisecond
	// closeInterval is the wait after a closing transaction has failed.
	closeInterval = 200 * time.Millisecond
)

// check ends all transactions, reads the topic and the groups' offsets, and checks the history.
func (l *load) check(ctx context.Context) {
	// The closing transactions alone do not make a run conclusive.
	duringLoad := l.counts
	err := l.each(ctx, (*producer).close)
	if err != nil {
		l.Doubt("a producer could not commit after the load: %v", err)
	}
	closed := err == nil

	err = workload.Each(l.Topic.Partitions, func(partition int32) error {
		if err := l.readBack(ctx, partition, closed); err != nil {
			return fmt.Errorf("partition %d was not read to its end: %w", partition, err)
		}
		return nil
	})
	if err != nil {
		l.Doubt("%v", err)
	}
	if closed {
		if err := l.each(ctx, (*producer).readOffset); err != nil {
			l.Doubt("the last offset of a consumer group was not read: %v", err)
		}
	}

	duringLoad.require(l.Runner)
	l.Findings = l.history.Check()
}

// close commits a last transaction, which shows that the transactional ID still works. Together,
// the producers write one record to each partition.
func (p *producer) close(ctx context.Context) error {
	closing := plan{bursts: []burst{{p.number % p.Topic.Partitions, 1}}, release: true}
	for partition := p.number + producers; partition < p.Topic.Partitions; partition += producers {
		closing.bursts = append(closing.bursts, burst{partition, 1})
	}
	for start := time.Now(); ; {
		err := p.transact(ctx, closing)
		if err == nil || time.Since(start) >= p.Timeout || !delay.Sleep(ctx, closeInterval) {
			return err
		}
	}
}

// readBack reads a partition past its closing record. Unless closed is set there may be none, and
// transactions may be open, so it reads what is stable.
func (l *load) readBack(ctx context.Context, partition int32, closed bool) error {
	c, err := l.NewClient(l.Proxy.Dial)
	if err != nil {
		return err
	}
	defer c.Close()
	patience := l.Timeout
	if l.counts.Abandoned > 0 {
		patience += transactionTimeout
	}
	last := batch.Offset(l.lastOffsets[partition].Load())
	// idle leaves out the time of failed requests, in which nothing is known to be stuck.
	for next, idle := batch.Offset(0), time.Duration(0); ; {
		f, err := l.fetch(ctx, c, partition, next, workload.FetchBytes)
		if err != nil {
			return err
		}
		complete := closed && f.next > last && f.next >= f.highWatermark
		l.history.ReadBack(partition, f.records, complete)
		switch read := l.Read.Add(int64(len(f.records))); {
		case complete, !closed && f.next == next:
			return nil
		case read > workload.ReadLimit(l.Sent.Load()):
			return workload.ErrTooManyRecords
		case f.next > next:
			next, idle = f.next, 0
		case idle >= patience:
			l.history.Stalled(partition, f.lastStable, f.highWatermark)
			return fmt.Errorf("no record after offset %d within %v", next, patience)
		default:
			idle += pollInterval
			delay.Sleep(ctx, pollInterval)
		}
	}
}

// readOffset shows whether the group's last offset was committed. No transaction may be open.
func (p *producer) readOffset(ctx context.Context) error {
	_, err := p.position(ctx)
	if errors.Is(err, kerr.UnstableOffsetCommit) {
		p.history.Unstable(p.group, p.input)
	}
	return err
}
