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

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/share"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
	"github.com/oncemq/oncemq/internal/tools/verify/sharehistory"
)

// nudgeInterval is the time without progress after which an unfinished partition gets a record.
const nudgeInterval = time.Second

// Result is the outcome of a run.
type Result struct {
	sharehistory.Result
	ShareGroups  Counts
	Inconclusive []string // reasons why the absence of violations proves nothing
}

// Check lets the members finish all records, reads the dead letters, and checks the history. The
// result is meaningless if ctx has ended.
func (l *Load) Check(ctx context.Context) Result {
	l.flush(ctx)
	starts, err := l.drain(ctx)
	if err != nil {
		l.doubt("the group did not finish its records: %v", err)
	}
	l.ending.Store(true)
	l.working.Wait()

	// Without all dead letters, a finished record proves nothing.
	if err := l.readDeadLetters(ctx); err != nil {
		l.doubt("the dead letters were not read to their end: %v", err)
	} else {
		for partition, start := range starts {
			l.history.Finished(int32(partition), start)
		}
	}

	result := l.history.Check()
	l.mu.Lock()
	defer l.mu.Unlock()
	l.counts.Fates = result.Fates
	return Result{Result: result, ShareGroups: l.counts, Inconclusive: slices.Concat(l.doubts, l.counts.gaps())}
}

// gaps returns the reasons why a run with these counts proves nothing.
func (c Counts) gaps() (reasons []string) {
	for _, need := range []struct {
		count  int
		reason string
	}{
		{c.Accepted, "no accept was confirmed"},
		{c.Redelivered, "no record was delivered twice"},
		{c.Rejected + c.Exhausted, "no record has a dead letter"},
		{c.Stalls, "no member stalled"},
		{c.Disconnects, "no member disconnected"},
		{c.Repeated, "no acknowledgment was repeated"},
	} {
		if need.count == 0 {
			reasons = append(reasons, need.reason)
		}
	}
	return reasons
}

// drain waits until the group's start offsets have passed the records of the load. It returns the
// highest ones that it has seen, also with an error.
func (l *Load) drain(ctx context.Context) ([]batch.Offset, error) {
	l.mu.Lock()
	ends := slices.Clone(l.ends)
	l.mu.Unlock()

	starts := make([]batch.Offset, l.Partitions)
	progressed, nudged := time.Now(), time.Now()
	for {
		before := slices.Clone(starts)
		err := l.raiseStarts(ctx, starts)
		if !slices.Equal(starts, before) {
			progressed = time.Now()
		}

		var unfinished []int32
		for partition := range l.Partitions {
			if starts[partition] < ends[partition] {
				unfinished = append(unfinished, partition)
			}
		}
		if unfinished == nil {
			return starts, nil
		}

		// A stalled member's locks hold back the start offset.
		if patience := l.Timeout + l.stallDuration(); isFatal(err) || time.Since(progressed) >= patience {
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
		if !sleep(ctx, backoff) {
			return starts, context.Cause(ctx)
		}
	}
}

// raiseStarts asks for the group's start offsets, and keeps those that are higher than starts.
func (l *Load) raiseStarts(ctx context.Context, starts []batch.Offset) (failure error) {
	topic := kmsg.DescribeShareGroupOffsetsRequestGroupTopic{Topic: l.Topic}
	for partition := range l.Partitions {
		topic.Partitions = append(topic.Partitions, partition)
	}
	req := kmsg.NewPtrDescribeShareGroupOffsetsRequest()
	req.Groups = []kmsg.DescribeShareGroupOffsetsRequestGroup{{GroupID: l.Topic, Topics: []kmsg.DescribeShareGroupOffsetsRequestGroupTopic{topic}}}

	resp, err := req.RequestWith(ctx, l.Admin)
	switch {
	case err != nil:
		return err
	case len(resp.Groups) == 1 && resp.Groups[0].ErrorCode != 0:
		return kerr.ErrorForCode(resp.Groups[0].ErrorCode)
	case len(resp.Groups) != 1 || len(resp.Groups[0].Topics) != 1:
		return errNoResult
	}

	for _, p := range resp.Groups[0].Topics[0].Partitions {
		if p.ErrorCode != 0 {
			failure = kerr.ErrorForCode(p.ErrorCode)
		} else if p.Partition >= 0 && p.Partition < l.Partitions {
			starts[p.Partition] = max(starts[p.Partition], batch.Offset(p.StartOffset))
		}
	}
	return failure
}

// readDeadLetters writes a marker to the dead-letter topic, and enters all that precedes it.
func (l *Load) readDeadLetters(ctx context.Context) error {
	end, err := l.writeMarker(ctx)
	if err != nil {
		return fmt.Errorf("write a marker: %w", err)
	}
	if end > deliveryFactor*l.Sent.Load()+deliverySlack {
		return errors.New("there are far more than records were sent")
	}

	for next := int64(0); next < end; {
		var letters []*kgo.Record
		err := l.retry(ctx, func() (err error) {
			letters, err = l.fetchDeadLetters(ctx, next)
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
func (l *Load) writeMarker(ctx context.Context) (int64, error) {
	// The end of a context does not end a record that is in flight, so ProduceSync could wait forever.
	marker := &kgo.Record{Topic: l.DeadLetterTopic, Value: []byte("end of the run")}
	written := make(chan error, 1)
	l.Producer.TryProduce(ctx, marker, func(_ *kgo.Record, err error) { written <- err })

	select {
	case err := <-written:
		return marker.Offset, err
	case <-time.After(l.Timeout):
		return 0, fmt.Errorf("no acknowledgment within %v", l.Timeout)
	case <-ctx.Done():
		return 0, context.Cause(ctx)
	}
}

// fetchDeadLetters returns at least one record of the dead-letter topic.
func (l *Load) fetchDeadLetters(ctx context.Context, from int64) ([]*kgo.Record, error) {
	topic, err := l.describeTopic(ctx, l.DeadLetterTopic)
	if err != nil {
		return nil, err
	}
	node := leaderOf(topic, 0)
	if node < 0 {
		return nil, kerr.LeaderNotAvailable
	}

	req := rawclient.FetchRequest(0, rawclient.Topic{Name: l.DeadLetterTopic, ID: topic.TopicID}, 0, batch.Offset(from), 0)
	resp, err := req.RequestWith(ctx, l.Admin.Broker(int(node)))
	switch {
	case err != nil:
		return nil, err
	case resp.ErrorCode != 0:
		return nil, kerr.ErrorForCode(resp.ErrorCode)
	case len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1:
		return nil, errNoResult
	}

	p, _ := decode(l.Admin, &resp.Topics[0].Partitions[0], from)
	if p.Err == nil && len(p.Records) == 0 {
		return nil, fmt.Errorf("no record at offset %d", from)
	}
	return p.Records, p.Err
}

// enterDeadLetter enters a record with Kafka's headers.
func (l *Load) enterDeadLetter(letter *kgo.Record) error {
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
