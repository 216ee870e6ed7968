package txnload

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/tools/verify/txnhistory"
)

const (
	readBackBytes = 1 << 20
	// pollInterval is the wait after a fetch without progress.
	pollInterval = 20 * time.Millisecond
	// A read ends after readFactor times the records sent, plus readSlack, to limit its memory.
	readFactor, readSlack = 4, 1000
)

// Result is the outcome of a run.
type Result struct {
	txnhistory.Result
	Transactions Counts
	Inconclusive []string // reasons why the absence of violations proves nothing
}

// Check ends all transactions, reads the topic and the groups' offsets, and checks the history. The
// result is meaningless if ctx has ended.
func (l *Load) Check(ctx context.Context) Result {
	// The closing transactions alone do not make a run conclusive.
	gaps := l.counts.gaps(l.Chaos)
	err := l.each(func(i int, p *producer) error { return p.close(ctx, int32(i)) })
	if err != nil {
		l.doubt("a producer could not commit after the load: %v", err)
	}
	closed := err == nil
	var reading sync.WaitGroup
	failures := make([]error, l.Partitions)
	for partition := range l.Partitions {
		reading.Go(func() {
			if err := l.readBack(ctx, partition, closed); err != nil {
				failures[partition] = fmt.Errorf("partition %d was not read to its end: %w", partition, err)
			}
		})
	}
	reading.Wait()
	if err := cmp.Or(failures...); err != nil {
		l.doubt("%v", err)
	}
	if closed {
		if err := l.each(func(_ int, p *producer) error { return p.readBackOffset(ctx) }); err != nil {
			l.doubt("the last offset of a consumer group was not read: %v", err)
		}
	}
	return Result{l.history.Check(), l.counts, append(l.doubts, gaps...)}
}

// close commits a last transaction, which shows that the transactional ID still works. Together,
// the producers write one record to each partition.
func (p *producer) close(ctx context.Context, number int32) error {
	closing := plan{bursts: []burst{{number % p.Partitions, 1}}, release: true}
	for partition := number + producers; partition < p.Partitions; partition += producers {
		closing.bursts = append(closing.bursts, burst{partition, 1})
	}
	for start := time.Now(); ; {
		err := p.transact(ctx, closing)
		if err == nil || time.Since(start) >= p.Timeout || !sleep(ctx, maxBackoff) {
			return err
		}
	}
}

// readBack reads a partition past its closing record. Unless closed is set there may be none, and
// transactions may be open, so it reads what is stable.
func (l *Load) readBack(ctx context.Context, partition int32, closed bool) error {
	c, err := newClient(l.Options, l.Proxy.Dial, false)
	if err != nil {
		return err
	}
	defer c.conns.Close()
	patience := l.Timeout
	if l.counts.Abandoned > 0 {
		patience += transactionTimeout
	}
	last := batch.Offset(l.lastOffsets[partition].Load())
	// idle leaves out the time of failed requests, in which nothing is known to be stuck.
	for next, idle := batch.Offset(0), time.Duration(0); ; {
		f, err := c.fetch(ctx, partition, next, readBackBytes)
		if err != nil {
			return err
		}
		complete := closed && f.next > last && f.next >= f.highWatermark
		l.history.ReadBack(partition, f.records, complete)
		switch read := l.Read.Add(int64(len(f.records))); {
		case complete, !closed && f.next == next:
			return nil
		case read > readFactor*l.Sent.Load()+readSlack:
			return errors.New("the topic holds far more records than were sent")
		case f.next > next:
			next, idle = f.next, 0
		case idle >= patience:
			l.history.Stalled(partition, f.lastStable, f.highWatermark)
			return fmt.Errorf("no record after offset %d within %v", next, patience)
		default:
			idle += pollInterval
			sleep(ctx, pollInterval)
		}
	}
}

// readBackOffset shows whether the group's last offset was committed.
func (p *producer) readBackOffset(ctx context.Context) error {
	_, err := p.position(ctx)
	if errors.Is(err, kerr.UnstableOffsetCommit) {
		p.history.Unstable(p.group, p.input)
	}
	return err
}
