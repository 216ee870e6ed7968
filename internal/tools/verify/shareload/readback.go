package shareload

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/share"
	"github.com/oncemq/oncemq/internal/tools/verify/sharehistory"
	"github.com/oncemq/oncemq/internal/tools/verify/workload"
)

// nudgeInterval is the time without progress after which an unfinished partition gets a record.
const nudgeInterval = time.Second

// check lets the members finish all records, reads the dead letters, and checks the history.
func (l *load) check(ctx context.Context) Counts {
	if !l.Flush(ctx, l.producer) {
		l.Doubt("records were still not acknowledged after %v", l.Timeout)
	}
	starts, err := l.drain(ctx)
	if err != nil {
		l.Doubt("the group did not finish its records: %v", err)
	}
	l.ending.Store(true)
	l.working.Wait()

	// Without all dead letters, a finished record proves nothing.
	if err := l.readDeadLetters(ctx); err != nil {
		l.Doubt("the dead letters were not read to their end: %v", err)
	} else {
		for partition, start := range starts {
			l.history.Finished(int32(partition), start)
		}
	}

	result := l.history.Check()
	l.Findings = result.Findings
	c := l.counts
	c.Fates = result.Fates
	l.Require(c.Accepted > 0, "no accept was confirmed")
	l.Require(c.Redelivered > 0, "no record was delivered twice")
	l.Require(c.Rejected+c.Exhausted > 0, "no record has a dead letter")
	l.Require(c.Stalls > 0, "no member stalled")
	l.Require(c.Disconnects > 0, "no member disconnected")
	l.Require(c.Repeated > 0, "no acknowledgment was repeated")
	return c
}

// drain waits until the group's start offsets have passed the records of the load. It returns the
// highest ones that it has seen, also with an error.
func (l *load) drain(ctx context.Context) ([]batch.Offset, error) {
	l.mu.Lock()
	ends := slices.Clone(l.ends)
	l.mu.Unlock()

	starts := make([]batch.Offset, l.Topic.Partitions)
	progressed, nudged := time.Now(), time.Now()
	for {
		before := slices.Clone(starts)
		err := l.raiseStarts(ctx, starts)
		if !slices.Equal(starts, before) {
			progressed = time.Now()
		}

		var unfinished []int32
		for partition := range l.Topic.Partitions {
			if starts[partition] < ends[partition] {
				unfinished = append(unfinished, partition)
			}
		}
		if unfinished == nil {
			return starts, nil
		}

		// A stalled member's locks hold back the start offset.
		if patience := l.Timeout + l.stallDuration(); workload.IsFatal(err) || time.Since(progressed) >= patience {
			if p := unfinished[0]; err == nil {
				err = fmt.Errorf("the start offset of partition %d stayed at %d of %d for %v", p, starts[p], ends[p], patience)
			}
			return starts, err
		}

		// Kafka reports the start offset of its previous write, so it needs another one.
		if time.Since(progressed) >= nudgeInterval && time.Since(nudged) >= nudgeInterval {
			nudged = time.Now()
			for _, partition := range unfinished {
				l.send(ctx, partition)
			}
		}
		if !delay.Sleep(ctx, pollInterval) {
			return starts, context.Cause(ctx)
		}
	}
}

// raiseStarts asks for the group's start offsets, and keeps those that are higher than starts.
func (l *load) raiseStarts(ctx context.Context, starts []batch.Offset) (failure error) {
	topic := kmsg.DescribeShareGroupOffsetsRequestGroupTopic{Topic: l.Topic.Name}
	for partition := range l.Topic.Partitions {
		topic.Partitions = append(topic.Partitions, partition)
	}
	req := kmsg.NewPtrDescribeShareGroupOffsetsRequest()
	req.Groups = []kmsg.DescribeShareGroupOffsetsRequestGroup{{GroupID: l.Topic.Name, Topics: []kmsg.DescribeShareGroupOffsetsRequestGroupTopic{topic}}}

	resp, err := workload.Send[*kmsg.DescribeShareGroupOffsetsResponse](ctx, l.Admin, workload.AnyBroker, req)
	if err != nil {
		return err
	}

	for _, p := range resp.Groups[0].Topics[0].Partitions {
		if p.ErrorCode != 0 {
			failure = kerr.ErrorForCode(p.ErrorCode)
		} else if p.Partition >= 0 && p.Partition < l.Topic.Partitions {
			starts[p.Partition] = max(starts[p.Partition], batch.Offset(p.StartOffset))
		}
	}
	return failure
}

// readDeadLetters writes a marker to the dead-letter topic, and enters all that precedes it.
func (l *load) readDeadLetters(ctx context.Context) error {
	end, err := l.writeMarker(ctx)
	if err != nil {
		return fmt.Errorf("write a marker: %w", err)
	}
	if end > deliveryFactor*l.Sent.Load()+deliverySlack {
		return errors.New("there are far more than records were sent")
	}

	for next := int64(0); next < end; {
		var letters []*kgo.Record
		err := workload.Retry(ctx, l.Timeout, func(ctx context.Context) error {
			p, _, err := l.Admin.Consume(ctx, l.letters, 0, batch.Offset(next), workload.FetchBytes)
			if letters = p.Records; err == nil && len(letters) == 0 {
				return fmt.Errorf("no record at offset %d", next)
			}
			return err
		})
		if err != nil {
			return err
		}

		for _, letter := range letters {
			if letter.Offset == end {
				continue
			}
			if err := l.enterDeadLetter(letter); err != nil {
				return fmt.Errorf("offset %d: %w", letter.Offset, err)
			}
		}
		next = letters[len(letters)-1].Offset + 1
	}
	return nil
}

// writeMarker returns the offset of a new record in the dead-letter topic.
func (l *load) writeMarker(ctx context.Context) (int64, error) {
	// The end of a context does not end a record that is in flight, so ProduceSync could wait forever.
	marker := &kgo.Record{Topic: l.letters.Name, Value: []byte("end of the run")}
	written := make(chan error, 1)
	l.producer.TryProduce(ctx, marker, func(_ *kgo.Record, err error) { written <- err })

	select {
	case err := <-written:
		return marker.Offset, err
	case <-time.After(l.Timeout):
		return 0, fmt.Errorf("no acknowledgment within %v", l.Timeout)
	case <-ctx.Done():
		return 0, context.Cause(ctx)
	}
}

// enterDeadLetter enters a record with Kafka's headers.
func (l *load) enterDeadLetter(letter *kgo.Record) error {
	headers := make(map[string]string)
	for _, h := range letter.Headers {
		headers[h.Key] = string(h.Value)
	}

	partition, partitionErr := strconv.ParseInt(headers["__dlq.errors.partition"], 10, 32)
	offset, offsetErr := strconv.ParseInt(headers["__dlq.errors.offset"], 10, 64)
	count, countErr := strconv.ParseInt(headers["__dlq.errors.delivery.count"], 10, 16)
	if partitionErr != nil || offsetErr != nil || countErr != nil {
		return errors.New("the headers lack the partition, the offset or the delivery count")
	}

	place := sharehistory.Place{Partition: int32(partition), Offset: batch.Offset(offset)}
	l.history.DeadLetter(place, valueOf(letter.Value), share.DeliveryCount(count))
	return nil
}
