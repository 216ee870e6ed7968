package cli

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/cli/offsetspec"
	"github.com/oncemq/oncemq/internal/cli/recordfmt"
)

// fetchStallTimeout limits the wait for a record that is known to exist.
const fetchStallTimeout = 60 * time.Second

// ConsumeOptions configures Consume.
type ConsumeOptions struct {
	Brokers    []string
	Topic      string
	Group      string  // consumer group to join; empty: none
	Partitions []int32 // empty: all, or those that the group assigns
	Range      offsetspec.Range
	Count      int64 // stop after this many records; 0: no limit
	ToEnd      bool  // stop at the end offsets seen at startup; implied by Range.Until
	Format     *recordfmt.Format
}

// Consume prints records to env.Out, in offset order within each partition, until the requested end
// or until stop ends. The latter returns ErrInterrupted if an end was requested, and nil otherwise.
func Consume(stop context.Context, env Env, o ConsumeOptions) error {
	o.ToEnd = o.ToEnd || !o.Range.Until.IsZero()
	n := env.reporter()
	run := newConsumer(env, o, n)
	c, err := connect(stop, o.Brokers, n, append(run.groupOptions(),
		kgo.ClientID("oncemq"),
		kgo.MetadataMinAge(metadataMinAge),
		kgo.RetryBackoffFn(backoff(100*time.Millisecond, time.Second, env.Random)),
		// an out-of-range offset is an error, never a silent jump
		kgo.ConsumeResetOffset(kgo.NoResetOffset()),
		// a control record may hold the last offset before the end
		kgo.KeepControlRecords(),
	)...)
	if err != nil {
		return err
	}
	defer c.close()
	detail, err := c.lookupTopic(stop, o.Topic)
	if err != nil {
		return err
	}
	for _, partition := range o.Partitions {
		if _, err := selectPartitions(detail, partition); err != nil {
			return err
		}
	}
	run.cluster, run.client = c, c.client
	defer n.clearStatus()
	if o.Group != "" {
		return run.runInGroup(stop, env)
	}
	starts, err := run.startOffsets(stop, detail.Partitions.Numbers(), nil)
	if err != nil {
		return err
	}
	maps.DeleteFunc(starts, func(partition int32, _ kgo.Offset) bool { return run.reading[partition] == nil })
	if len(starts) > 0 {
		c.client.AddConsumePartitions(map[string]map[int32]kgo.Offset{o.Topic: starts})
	}
	run.positioned = true
	return run.run(stop)
}

// consumer is the state of one Consume call.
type consumer struct {
	o        ConsumeOptions
	cluster  *connection
	client   *kgo.Client
	out      *output
	text     []byte // reused buffer for one formatted record
	reporter *reporter
	now      func() time.Time

	showProgress   bool
	started, shown time.Time
	printed        counts
	lastFetch      time.Time // time of the last non-empty fetch

	// These are used only in a group.
	progress   *progress
	joined     func()      // called when this member has joined the group
	committing sync.Mutex  // held during a commit, so that commits stay in order
	committed  atomic.Bool // the final commit was attempted

	// mu guards the fields below, which the client's rebalance callbacks also change.
	mu           sync.Mutex
	positioned   bool                      // the partitions and their start offsets are known
	reading      map[int32]*partitionState // partitions that have not reached their end
	offsetsDone  int64                     // progress toward offsetsTotal
	offsetsTotal int64                     // 0 if there is no end
}

func newConsumer(env Env, o ConsumeOptions, n *reporter) *consumer {
	c := &consumer{o: o, reporter: n, now: env.Now, started: env.Now(), showProgress: env.OutFile, reading: make(map[int32]*partitionState)}
	if o.Group == "" {
		c.out = newOutput(env.Out, nil, env.Now)
		return c
	}
	c.out = newOutput(env.Out, env.OutPipe, env.Now)
	c.progress = newProgress(c.out)
	return c
}

// partitionState is the read position in one partition.
type partitionState struct {
	from int64 // records below this offset are skipped
	next int64
	end  int64 // end offset at startup, or the offset of Range.Until
}

// startOffsets chooses where to start in each partition, preferring its committed offset.
// Partitions with something to read are added to c.reading.
func (c *consumer) startOffsets(ctx context.Context, partitions []int32, committed map[int32]kgo.EpochOffset) (map[int32]kgo.Offset, error) {
	epochEnds, err := c.cluster.epochEnds(ctx, c.o.Topic, committed)
	if err != nil {
		return nil, err
	}
	spans, err := c.cluster.spans(ctx, c.o.Topic)
	if err != nil {
		return nil, err
	}
	from, err := c.cluster.offsetsAtTime(ctx, c.o.Topic, c.o.Range.From)
	if err != nil {
		return nil, err
	}
	until, err := c.cluster.offsetsAtTime(ctx, c.o.Topic, c.o.Range.Until)
	if err != nil {
		return nil, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	starts := make(map[int32]kgo.Offset)
	for _, partition := range partitions {
		s, ok := spans[c.o.Topic][partition]
		if !ok || len(c.o.Partitions) > 0 && !slices.Contains(c.o.Partitions, partition) {
			continue
		}
		log := s
		if end, ok := until[partition]; ok {
			s.end = max(min(end, s.end), s.begin)
		}
		start := startAt(c.o.Range.FirstOffset(s.begin, s.end, from[partition]), log)
		commit, resumed := committed[partition]
		if resumed {
			var reason string
			if start, reason = resumeAt(commit, epochEnds[partition], log); reason != "" {
				c.reporter.printf("%s/%d: committed offset %d of group %s %s; resuming at offset %d",
					c.o.Topic, partition, commit.Offset, c.o.Group, reason, start.Offset)
			}
		} else if at, named := c.o.Range.Offset(); named && at < s.begin {
			c.reporter.printf("%s/%d begins at offset %d", c.o.Topic, partition, s.begin)
		}
		// Without a commit, the next run would evaluate --offset again and skip what arrived since.
		// An offset past the log end is not committed, because it would be out of range.
		if c.progress != nil && (!resumed || start != commit) && start.Offset <= log.end {
			c.progress.start(partition, start)
		}
		next := min(start.Offset, s.end) // if the start is past the log end, wait at the log end
		starts[partition] = kgo.NewOffset().At(next).WithEpoch(start.Epoch)
		if c.o.ToEnd && next == s.end {
			continue
		}
		c.reading[partition] = &partitionState{from: start.Offset, next: next, end: s.end}
		if c.o.ToEnd {
			c.offsetsTotal += s.end - next
		}
	}
	return starts, nil
}

// run polls and prints records until the requested end.
func (c *consumer) run(stop context.Context) error {
	c.lastFetch = c.now()
	for !c.done() {
		if stop.Err() != nil {
			if err := c.out.flush(); err != nil {
				return err
			}
			return c.interrupted()
		}
		if c.readerClosed() {
			return errReaderClosed
		}
		fetches, err := c.poll(stop)
		if err != nil {
			return errors.Join(err, c.out.flush())
		}
		if err := c.handleFetches(stop, fetches); err != nil {
			return err
		}
		c.reportProgress()
		// Flush when no more records are buffered, so that a user who follows the topic sees them
		// now. In a group always flush, so that a rebalance can hand partitions over after the
		// printed records.
		if c.o.Group != "" || c.client.BufferedFetchRecords() == 0 {
			if err := c.out.flush(); err != nil {
				return err
			}
		}
		if !fetches.Empty() {
			// after printing, so that a slow reader does not look like a stalled broker
			c.lastFetch = c.now()
		}
		c.client.AllowRebalance()
	}
	return c.out.flush()
}

// readerClosed reports whether the reader has closed the pipe. It stays false until the partitions
// are assigned, so that the starting offsets are committed however early the reader exits.
func (c *consumer) readerClosed() bool {
	_, closed := c.out.taken()
	c.mu.Lock()
	defer c.mu.Unlock()
	return closed && c.positioned
}

// interrupted returns the result of a run that a signal stopped: an error only if it had an end.
func (c *consumer) interrupted() error {
	if !c.o.ToEnd && c.o.Count == 0 {
		return nil
	}
	return fmt.Errorf("%w after %s", ErrInterrupted, formatRecords(c.printed.records))
}

// done reports whether the requested end has been reached.
func (c *consumer) done() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.o.ToEnd && c.positioned && len(c.reading) == 0 || c.o.Count > 0 && c.printed.records == c.o.Count
}

// reportProgress updates the status line if the records go to a file.
func (c *consumer) reportProgress() {
	now := c.now()
	if !c.showProgress || now.Sub(c.shown) < progressInterval {
		return
	}
	c.shown = now
	took := now.Sub(c.started)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.reporter.setStatus(formatRecords(c.printed.records) + ", " + FormatThroughput(c.printed.bytes, took) + FormatProgress(c.offsetsDone, c.offsetsTotal, took))
}

// poll waits for records. With ToEnd the records are known to exist, so a long stall is an error.
// With ToEnd or a pipe it returns empty after a moment, because there may be no record left before
// the end, and the reader may exit.
func (c *consumer) poll(stop context.Context) (kgo.Fetches, error) {
	ctx := stop
	if c.o.ToEnd || c.out.pipe != nil {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(stop, retryInterval)
		defer cancel()
	}
	fetches := c.client.PollFetches(ctx)
	for _, e := range fetches.Errors() {
		session, outside := errors.AsType[*kgo.ErrGroupSession](e.Err)
		loss, truncated := errors.AsType[*kgo.ErrDataLoss](e.Err)
		switch {
		case errors.Is(e.Err, context.Canceled):
		case truncated:
			c.truncated(loss)
		case outside:
			if err := c.handleSessionError(session.Err); err != nil {
				return nil, err
			}
		case errors.Is(e.Err, context.DeadlineExceeded):
			if c.o.ToEnd && c.now().Sub(c.lastFetch) >= fetchStallTimeout {
				return nil, fmt.Errorf("no records received for %v; still waiting for %s", fetchStallTimeout, c.missing())
			}
		default:
			return nil, fmt.Errorf("fetch %s/%d: %w", e.Topic, e.Partition, e.Err)
		}
	}
	return fetches, nil
}

// missing describes the partitions that have not reached their end.
func (c *consumer) missing() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.positioned {
		return "an assignment from group " + c.o.Group
	}
	var text string
	partitions := make([]int32, 0, len(c.reading))
	for partition := range c.reading {
		partitions = append(partitions, partition)
	}
	slices.Sort(partitions)
	for i, partition := range partitions {
		if i > 0 {
			text += ", "
		}
		r := c.reading[partition]
		text += fmt.Sprintf("%s/%d (offsets %d to %d)", c.o.Topic, partition, r.next, r.end-1)
	}
	return text
}

// handleFetches calls handleRecord for each fetched record.
func (c *consumer) handleFetches(stop context.Context, fetches kgo.Fetches) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	for iter := fetches.RecordIter(); !iter.Done() && stop.Err() == nil; {
		if err := c.handleRecord(stop, iter.Next()); err != nil {
			return err
		}
	}
	return nil
}

// handleRecord advances the read position and prints r if it is in the requested range.
func (c *consumer) handleRecord(stop context.Context, r *kgo.Record) error {
	at, ok := c.reading[r.Partition]
	if !ok || c.o.Count > 0 && c.printed.records == c.o.Count {
		return nil
	}
	c.offsetsDone += r.Offset + 1 - at.next
	at.next = r.Offset + 1
	if c.o.ToEnd && at.next >= at.end {
		c.finish(r.Partition)
	}
	// With ToEnd, a record past the end arrives when the last ones before it no longer exist.
	if r.Offset < at.from || c.o.ToEnd && r.Offset >= at.end {
		return nil
	}
	if !r.Attrs.IsControl() {
		c.printed.add(len(r.Key) + len(r.Value))
		c.text = c.o.Format.Append(c.text[:0], r)
		if err := c.out.print(stop, c.text); err != nil {
			return err
		}
	}
	c.checkpoint(r.Partition, kgo.EpochOffset{Epoch: r.LeaderEpoch, Offset: r.Offset + 1})
	return nil
}

// finish stops reading a partition that has reached its end. mu must be held.
func (c *consumer) finish(partition int32) {
	delete(c.reading, partition)
	c.client.PauseFetchPartitions(map[string][]int32{c.o.Topic: {partition}})
}

// checkpoint schedules a group commit of offset for when the reader has taken all output so far.
func (c *consumer) checkpoint(partition int32, offset kgo.EpochOffset) {
	if c.progress != nil {
		c.progress.add(partition, offset)
	}
}
