package verify

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/tools/verify/history"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

const (
	fetchBytes = 1 << 20
	// markerRounds is the number of acknowledged markers that a partition must fail to serve before
	// its end is believed. A leader change right after the first one can explain only that one.
	markerRounds = 2
	// A read ends after readFactor times the records sent, plus readSlack, to limit its memory.
	readFactor, readSlack = 4, 1000
)

var (
	errTooManyRecords = errors.New("it holds far more records than were sent")
	errNothingNew     = errors.New("the leader serves no further records")
	errNoMarker       = errors.New("the marker of its end was not acknowledged")
)

// readBack reads all partitions up to a marker, which is written with acks=all after the load and
// so follows every acknowledged record. It leaves each outcome in partition.log.err. Unless
// writable is set, it reads what there is without a marker.
func (r *run) readBack(ctx context.Context, writable bool) error {
	r.Logf("reading the topic back")
	open := slices.Clone(r.partitions)
	for round := 1; len(open) > 0; round++ {
		name := r.names.Add(1)
		marked := make([]error, len(r.partitions))
		for i := range marked {
			marked[i] = errNoMarker
		}
		if writable {
			if err := r.writeMarkers(ctx, name, open, marked); err != nil {
				return err
			}
		}
		var reading sync.WaitGroup
		for _, p := range open {
			reading.Go(func() { p.log.err = r.read(ctx, p, name, marked[p.Partition]) })
		}
		reading.Wait()
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		open = slices.DeleteFunc(open, func(p *partition) bool {
			if round == markerRounds && errors.Is(p.log.err, errNothingNew) {
				p.log.err = nil
			}
			return !errors.Is(p.log.err, errNothingNew)
		})
	}
	return nil
}

// writeMarkers sends one record to each of partitions, and sets their outcomes by partition number.
func (r *run) writeMarkers(ctx context.Context, name int32, partitions []*partition, outcomes []error) error {
	producer, err := NewProducer(name, r.clientOptions(), func(t Target, err error) {
		outcomes[t.Partition] = nil
		if err != nil {
			outcomes[t.Partition] = fmt.Errorf("%w: %w", errNoMarker, err)
			return
		}
		r.progress.Acknowledged.Add(1)
	})
	if err != nil {
		return err
	}
	defer r.closeProducer(producer)
	for _, p := range partitions {
		if p.keys == nil && producer.Send(ctx, p.Target, recordBytes) ||
			p.keys != nil && producer.SendKey(ctx, p.Target, p.keys, history.Value{Producer: name}, recordBytes, nil) {
			r.progress.Sent.Add(1)
		}
	}
	_ = r.flush(ctx, producer) // outcomes has the result
	return nil
}

// read continues to read a partition until it has the marker of the given producer and has reached
// the high watermark. If the marker is in doubt, it returns markerErr at the high watermark.
// It returns errNothingNew if the leader responds without records for markerWait.
func (r *run) read(ctx context.Context, p *partition, marker int32, markerErr error) error {
	l := &p.log
	for found := false; ; {
		before, count := l.next, len(l.records)
		done := func() bool { return (found || markerErr != nil) && l.next >= l.highWatermark }
		lastFailure := time.Now()
		err := retry(ctx, r.Timeout, func(ctx context.Context) error {
			switch err := r.cluster.fetch(ctx, p.Target, l); {
			case err != nil:
				lastFailure = time.Now()
				return err
			case l.next > before || done():
				return nil
			case time.Since(lastFailure) >= r.markerWait:
				return finalError{errNothingNew}
			default:
				return errors.New("the marker of its end is not visible yet")
			}
		})
		r.progress.Read.Add(int64(len(l.records) - count))
		found = found || slices.ContainsFunc(l.records[count:], func(r history.Record) bool { return r.Value.Producer == marker })
		switch {
		case done() && err == nil, markerErr != nil && errors.Is(err, errNothingNew):
			return markerErr
		case err != nil:
			return err
		case int64(len(l.records)+len(l.skipped)) > readFactor*p.sent.Load()+readSlack:
			return errTooManyRecords
		}
	}
}

// fetch gets the next batches of a partition from its leader and adds them to l. It uses no
// consumer, which would hide skipped offsets and stop at a corrupt batch.
func (c *cluster) fetch(ctx context.Context, t Target, l *logReader) error {
	topicID, node, err := c.leader(ctx, t)
	if err != nil {
		return err
	}
	leader, topic := c.client.Broker(int(node)), rawclient.Topic{Name: t.Topic, ID: topicID}
	req := rawclient.FetchRequest(0, topic, t.Partition, l.next, retryInterval)
	req.MaxBytes, req.Topics[0].Partitions[0].PartitionMaxBytes = fetchBytes, fetchBytes
	resp, err := req.RequestWith(ctx, leader)
	switch {
	case err != nil:
		return err
	case resp.ErrorCode != 0:
		return codeError(resp.ErrorCode, nil)
	case len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1:
		return errNoResult
	}
	switch p := resp.Topics[0].Partitions[0]; {
	case p.ErrorCode == kerr.OffsetOutOfRange.Code:
		return skipToLogStart(ctx, leader, topic, t.Partition, l)
	case p.ErrorCode != 0:
		return kerr.ErrorForCode(p.ErrorCode)
	case len(p.RecordBatches) == 0 && resp.ThrottleMillis > 0:
		return errors.New("fetches are throttled")
	default:
		l.highWatermark = batch.Offset(p.HighWatermark)
		return l.add(p.RecordBatches, c.client.OptValue(kgo.WithDecompressor).(kgo.Decompressor))
	}
}

// skipToLogStart continues l at the log start offset, if the records before it were deleted.
func skipToLogStart(ctx context.Context, leader *kgo.Broker, topic rawclient.Topic, partition int32, l *logReader) error {
	const earliest = -2
	resp, err := rawclient.ListOffsetsRequest(0, topic, partition, earliest).RequestWith(ctx, leader)
	switch {
	case err != nil:
		return err
	case len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1:
		return errNoResult
	}
	p := resp.Topics[0].Partitions[0]
	if p.ErrorCode != 0 || batch.Offset(p.Offset) <= l.next {
		return fmt.Errorf("offset %d: %w", l.next, kerr.OffsetOutOfRange)
	}
	l.next = batch.Offset(p.Offset)
	l.highWatermark = max(l.highWatermark, l.next)
	return nil
}
