package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/adminclient/offsetspec"
	"github.com/oncemq/oncemq/internal/cli/recordfmt"
	"github.com/oncemq/oncemq/internal/kafka/producerconfig"
)

// fetchStallTimeout limits the wait for a record that is known to exist.
const fetchStallTimeout = 60 * time.Second

// ConsumeOptions configures Consume.
type ConsumeOptions struct {
	Brokers    Brokers
	ClientID   string   // empty: "oncemq"
	Topics     []string // distinct
	Group      string   // consumer group to join; empty: none
	Partitions []int32  // of each topic; empty: all, or those that the group assigns
	Range      offsetspec.Range
	Count      int64 // stop after this many records; 0: no limit
	ToEnd      bool  // stop at the end offsets seen at startup; implied by Range.Until
	Format     *recordfmt.Format
	// ReadCommitted skips aborted transactions, which only other brokers can hold.
	ReadCommitted bool
}

// Consume prints records to env.Out, in offset order within each partition, until the requested end
// or until stop ends. The latter returns ErrInterrupted if an end was requested, and nil otherwise.
func Consume(stop context.Context, env Env, o ConsumeOptions) error {
	o.ToEnd = o.ToEnd || !o.Range.Until.IsZero()
	n := env.reporter()
	run := newConsumer(env, o, n)
	isolation := kgo.ReadUncommitted()
	if o.ReadCommitted {
		isolation = kgo.ReadCommitted()
	}
	c, err := connectToNodes(stop, o.Brokers, n, append(run.groupOptions(),
		kgo.ClientID(cmp.Or(o.ClientID, "oncemq")),
		kgo.FetchIsolationLevel(isolation),
		kgo.MetadataMinAge(metadataMinAge),
		kgo.RetryBackoffFn(producerconfig.Backoff(100*time.Millisecond, time.Second, env.Random)),
		// an out-of-range offset is an error, never a silent jump
		kgo.ConsumeResetOffset(kgo.NoResetOffset()),
		// a control record may hold the last offset before the end
		kgo.KeepControlRecords(),
	)...)
	if err != nil {
		return err
	}
	defer c.close()
	l, err := c.topicLeaders(stop, env, o.Topics)
	if err != nil {
		return err
	}
	partitions, err := chosenPartitions(l.Topics, o.Partitions)
	if err != nil {
		return err
	}
	run.cluster, run.client = c, c.Kafka
	defer func() {
		if run.prober != nil {
			run.prober.close()
		}
	}()
	defer n.clearStatus()
	if o.Group != "" {
		return run.runInGroup(stop, env)
	}
	starts, err := run.startOffsets(stop, l, partitions, nil)
	if err != nil {
		return err
	}
	maps.DeleteFunc(starts, func(partition topicPartition, _ kgo.Offset) bool { return run.reading[partition] == nil })
	if len(starts) > 0 {
		c.Kafka.AddConsumePartitions(nestByTopic(starts))
	}
	run.positioned = true
	return run.run(stop)
}

// consumer is the state of one Consume call.
type consumer struct {
	o        ConsumeOptions
	cluster  *connection
	client   *kgo.Client
	prober   *connection // see finishGaps; nil until needed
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
	positioned   bool                               // the partitions and their start offsets are known
	reading      map[topicPartition]*partitionState // partitions that have not reached their end
	finished     []topicPartition                   // partitions that have reached their end, but are still fetched
	offsetsDone  int64                              // progress toward offsetsTotal
	offsetsTotal int64                              // 0 if there is no end
}

func newConsumer(env Env, o ConsumeOptions, n *reporter) *consumer {
	c := &consumer{o: o, reporter: n, now: env.Now, started: env.Now(), showProgress: env.OutFile, reading: make(map[topicPartition]*partitionState)}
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
	from   int64 // records below this offset are skipped
	next   int64
	end    int64 // end offset at startup, or the offset of Range.Until
	probed bool  // a record is known to lie between next and end
}

// run polls and prints records until the requested end.
func (c *consumer) run(stop context.Context) error {
	c.lastFetch = c.now()
	connected, cancel := c.cluster.reach.untilRefused(stop)
	defer cancel()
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
		fetches, err := c.poll(connected)
		if connected.Err() != nil && stop.Err() == nil {
			err = context.Cause(connected)
		}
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
		} else if c.o.ToEnd {
			c.finishGaps(stop)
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
		ctx, cancel = context.WithTimeout(stop, adminclient.RetryInterval)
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

// missingListedMax limits the partitions that missing names.
const missingListedMax = 10

// missing describes the partitions that have not reached their end.
func (c *consumer) missing() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.positioned {
		return "an assignment from group " + c.o.Group
	}
	partitions := slices.SortedFunc(maps.Keys(c.reading), comparePartitions)
	var listed []string
	for _, partition := range partitions[:min(len(partitions), missingListedMax)] {
		r := c.reading[partition]
		listed = append(listed, fmt.Sprintf("%v (offsets %d to %d)", partition, r.next, r.end-1))
	}
	if more := len(partitions) - len(listed); more > 0 {
		listed = append(listed, "and "+FormatCount(int64(more), "other partition"))
	}
	return strings.Join(listed, ", ")
}

// handleFetches calls handleRecord for each fetched record.
func (c *consumer) handleFetches(stop context.Context, fetches kgo.Fetches) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	defer c.pauseFinished()
	for iter := fetches.RecordIter(); !iter.Done() && stop.Err() == nil; {
		if err := c.handleRecord(stop, iter.Next()); err != nil {
			return err
		}
	}
	return nil
}

// handleRecord advances the read position and prints r if it is in the requested range.
func (c *consumer) handleRecord(stop context.Context, r *kgo.Record) error {
	partition := topicPartition{Topic: r.Topic, Partition: r.Partition}
	at, ok := c.reading[partition]
	if !ok || c.o.Count > 0 && c.printed.records == c.o.Count {
		return nil
	}
	c.offsetsDone += r.Offset + 1 - at.next
	at.next, at.probed = r.Offset+1, false
	if c.o.ToEnd && at.next >= at.end {
		c.finish(partition)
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
	c.checkpoint(partition, kgo.EpochOffset{Epoch: r.LeaderEpoch, Offset: r.Offset + 1})
	return nil
}

// finish stops reading a partition that has reached its end. mu must be held.
func (c *consumer) finish(partition topicPartition) {
	delete(c.reading, partition)
	c.finished = append(c.finished, partition)
}

// pauseFinished stops fetching the finished partitions. Each call to the client copies its set of
// paused partitions, so one call per partition would take quadratic time. mu must be held.
func (c *consumer) pauseFinished() {
	if len(c.finished) == 0 {
		return
	}
	numbers := make(map[string][]int32)
	for _, partition := range c.finished {
		numbers[partition.Topic] = append(numbers[partition.Topic], partition.Partition)
	}
	c.client.PauseFetchPartitions(numbers)
	c.finished = nil
}

// checkpoint schedules a group commit of offset for when the reader has taken all output so far.
func (c *consumer) checkpoint(partition topicPartition, offset kgo.EpochOffset) {
	if c.progress != nil {
		c.progress.add(partition, offset)
	}
}
