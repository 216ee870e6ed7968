//go:build linux

package main

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
	"github.com/oncemq/oncemq/test/internal/stats"
)

const (
	// taskBytes is the size of a record's value in these rows. Small records make the requests and
	// the frames count most.
	taskBytes = 100
	// groupWait is the longest wait of a fetch, after which a member checks whether the run is over.
	groupWait = 100 * time.Millisecond
)

// taskWriter writes to partition 0 of a topic on a cluster of one node.
type taskWriter struct {
	*rawclient.Client
	topic rawclient.Topic
}

// newWriter creates the topic with one partition. The caller must close the writer.
func (t *pairTopic) newWriter(ctx context.Context) (*taskWriter, error) {
	if err := t.create(ctx, 1); err != nil {
		return nil, err
	}
	conn, err := t.dial()
	return &taskWriter{Client: conn, topic: rawclient.Topic{Name: t.name, ID: t.id}}, err
}

// write writes batches, and waits until they are stored.
func (w *taskWriter) write(batch []byte) error {
	result, err := w.Produce(rawclient.ProduceVersion, w.topic, 0, batch)
	return errors.Join(err, kerr.ErrorForCode(result.Code))
}

// taskBatch returns a batch of records whose values begin with the present time.
func taskBatch(records int) []byte {
	b := rawclient.Plain(slices.Repeat([][]byte{stampedValue()}, records)...)
	b.Timestamp = time.Now().UnixMilli()
	return b.Bytes()
}

// clockStart makes the times in the records monotonic.
var clockStart = time.Now()

func stampedValue() []byte {
	value := make([]byte, taskBytes)
	binary.BigEndian.PutUint64(value, uint64(time.Since(clockStart)))
	return value
}

// ageOf returns the time since a stampedValue was made, given its first eight bytes as a number.
func ageOf(stamp uint64) time.Duration { return time.Since(clockStart) - time.Duration(stamp) }

func percentiles(latencies []time.Duration) sample {
	return sample{p50: millis(stats.Percentile(latencies, 50)), p99: millis(stats.Percentile(latencies, 99))}
}

// every calls f at the interval until ctx ends, and at least once.
func every(ctx context.Context, interval time.Duration, f func() error) error {
	ticker := time.NewTicker(interval)
	defer ticker.Stop()
	for {
		if err := f(); err != nil {
			return err
		}
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return nil
		}
	}
}

// pollRecords polls until a member has had that many records.
func pollRecords(ctx context.Context, m groupMember, count int) error {
	for deadline := time.Now().Add(waitTimeout); count > 0; {
		if time.Now().After(deadline) {
			return fmt.Errorf("%d records were not delivered within %v", count, waitTimeout)
		}
		records, err := m.poll(groupWait)
		if err := errors.Join(err, ctx.Err()); err != nil {
			return err
		}
		count -= len(records)
	}
	return nil
}

// backlogLoad is a new group that works through a backlog as fast as it can.
type backlogLoad struct{ members, perFetch int }

const (
	backlogBatchRecords = 100
	// The backlog has this many fetches for each second of --duration, or single records for
	// singlesPerSecond. A run ends with the backlog if that comes first.
	fetchesPerSecond, singlesPerSecond = 600, 50_000
)

func (l backlogLoad) prepare(ctx context.Context, t *pairTopic, kind groupKind, duration time.Duration) (func() (sample, error), func(), error) {
	w, err := t.newWriter(ctx)
	if err != nil {
		return nil, nil, err
	}
	defer w.Close()

	full := taskBatch(backlogBatchRecords)
	batches := int(duration.Seconds() * float64(max(fetchesPerSecond*l.perFetch, singlesPerSecond)) / backlogBatchRecords)
	for range batches {
		if err := errors.Join(ctx.Err(), w.write(full)); err != nil {
			return nil, nil, err
		}
	}

	size := fetchSize{records: int32(l.perFetch), bytes: int32(len(full) * l.perFetch / backlogBatchRecords)}
	return func() (sample, error) {
		members, err := t.newMembers(ctx, kind, w.topic, l.members, size)
		defer closeMembers(members)
		if err != nil {
			return nil, err
		}
		return l.drain(ctx, t.endpoint, members, batches*backlogBatchRecords, duration)
	}, func() {}, nil
}

// drain measures the members from their second fetch on, because the first one opens the session.
func (l backlogLoad) drain(ctx context.Context, e endpoint, members []groupMember, backlog int, duration time.Duration) (sample, error) {
	for _, m := range members {
		if err := pollRecords(ctx, m, l.perFetch); err != nil {
			return nil, err
		}
	}

	// The members stop before the end, where a fetch would wait.
	limit := int64(backlog - 2*l.members*l.perFetch)
	var delivered atomic.Int64
	started := time.Now()
	used, err := e.cpuDuring(func() error {
		errs := make([]error, len(members))
		var working sync.WaitGroup
		for i, m := range members {
			working.Go(func() {
				for errs[i] == nil && delivered.Load() < limit && time.Since(started) < duration {
					records, err := m.poll(groupWait)
					delivered.Add(int64(len(records)))
					errs[i] = errors.Join(err, ctx.Err())
				}
			})
		}
		working.Wait()
		return errors.Join(errs...)
	})

	records := float64(delivered.Load())
	return sample{recordRate: records / time.Since(started).Seconds(), cpuPerRecord: micros(used) / records}, err
}

// follower is a group's only member, which has caught up with the writer.
type follower struct {
	*taskWriter
	member groupMember
	// nextBatch returns a record whose latency is measured.
	nextBatch func() []byte
}

// newFollower creates the topic and the group. The caller must close the follower.
func (t *pairTopic) newFollower(ctx context.Context, kind groupKind) (*follower, error) {
	w, err := t.newWriter(ctx)
	if err != nil {
		return nil, err
	}
	members, err := t.newMembers(ctx, kind, w.topic, 1, fetchSize{records: 500, bytes: mib})
	if err != nil {
		closeMembers(members)
		return nil, errors.Join(err, w.Close())
	}

	f := &follower{taskWriter: w, member: members[0], nextBatch: func() []byte { return taskBatch(1) }}
	if err := errors.Join(f.step(ctx, 1), f.rest()); err != nil {
		f.close()
		return nil, err
	}
	return f, nil
}

func (f *follower) close() {
	_ = f.Close() // every response has been read, or has failed
	_ = f.member.Close()
}

// step writes a batch, and has the member read it.
func (f *follower) step(ctx context.Context, records int) error {
	if err := f.write(taskBatch(records)); err != nil {
		return err
	}
	return pollRecords(ctx, f.member, records)
}

// rest finishes the member's last records, whose locks would expire during the other subjects' turns.
func (f *follower) rest() error {
	_, err := f.member.poll(0)
	return err
}

// latencyInterval is the time between two records whose latency is measured.
const latencyInterval = 2 * time.Millisecond

// prepareLatency is the shareLoad of a member that waits for each record. The consumer group does not
// commit, because that would delay its next fetch.
func prepareLatency(ctx context.Context, t *pairTopic, kind groupKind, duration time.Duration) (func() (sample, error), func(), error) {
	f, err := t.newFollower(ctx, kind)
	if err != nil {
		return nil, nil, err
	}
	return func() (sample, error) { return f.latencies(ctx, duration) }, f.close, nil
}

func (f *follower) latencies(ctx context.Context, duration time.Duration) (sample, error) {
	poll := f.member.poll
	if consumer, ok := f.member.(*consumerMember); ok {
		poll = consumer.fetch
	}

	writing, stop := context.WithTimeout(ctx, duration)
	defer stop()
	var sent atomic.Int64
	written := make(chan error, 1)
	go func() {
		defer stop()
		written <- every(writing, latencyInterval, func() error {
			sent.Add(1)
			return f.write(f.nextBatch())
		})
	}()

	var latencies []time.Duration
	deadline := time.Now().Add(duration + waitTimeout)
	for len(written) == 0 || len(latencies) < int(sent.Load()) {
		records, err := poll(groupWait)
		for _, r := range records {
			latencies = append(latencies, ageOf(binary.BigEndian.Uint64(r.Value)))
		}
		if time.Now().After(deadline) {
			err = fmt.Errorf("records were not delivered within %v", waitTimeout)
		}
		if err := errors.Join(err, ctx.Err()); err != nil {
			stop()
			return nil, errors.Join(err, <-written)
		}
	}
	return percentiles(latencies), errors.Join(<-written, f.rest())
}
