package verify

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/tools/verify/history"
	"github.com/oncemq/oncemq/internal/tools/verify/workload"
)

// markerRounds is the number of acknowledged markers that a partition must fail to serve before its
// end is believed. A leader change right after the first one can explain only that one.
const markerRounds = 2

var (
	errNothingNew = errors.New("the leader serves no further records")
	errNoMarker   = errors.New("the marker of its end was not acknowledged")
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
	producer, err := NewProducer(name, clientOptions(r.Runner), func(t Target, err error) {
		outcomes[t.Partition] = nil
		if err != nil {
			outcomes[t.Partition] = fmt.Errorf("%w: %w", errNoMarker, err)
			return
		}
		r.Acknowledged.Add(1)
	})
	if err != nil {
		return err
	}
	defer r.closeProducer(producer)
	for _, p := range partitions {
		if p.keys == nil && producer.Send(ctx, p.Target, workload.RecordBytes) ||
			p.keys != nil && producer.SendKey(ctx, p.Target, p.keys, history.Value{Producer: name}, workload.RecordBytes, nil) {
			r.Sent.Add(1)
		}
	}
	r.Flush(ctx, producer.client) // outcomes has the result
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
		err := workload.Retry(ctx, r.Timeout, func(ctx context.Context) error {
			switch err := l.fetch(ctx, r.Admin, r.topic, p.Partition); {
			case err != nil:
				lastFailure = time.Now()
				return err
			case l.next > before || done():
				return nil
			case time.Since(lastFailure) >= r.markerWait:
				return workload.Fatal(errNothingNew)
			default:
				return errors.New("the marker of its end is not visible yet")
			}
		})
		r.Read.Add(int64(len(l.records) - count))
		found = found || slices.ContainsFunc(l.records[count:], func(r history.Record) bool { return r.Value.Producer == marker })
		switch {
		case done() && err == nil, markerErr != nil && errors.Is(err, errNothingNew):
			return markerErr
		case err != nil:
			return err
		case int64(len(l.records)+len(l.skipped)) > workload.ReadLimit(p.sent.Load()):
			return workload.ErrTooManyRecords
		}
	}
}
