package consume

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/humanize"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
)

// topicPartition identifies a partition.
type topicPartition = adminclient.TopicPartition

// fetchStallTimeout limits the wait for a record that is known to exist.
const fetchStallTimeout = 60 * time.Second

// unreadableTimeout replaces fetchStallTimeout after a storage error of a partition's only replica,
// which no other replica can repair or replace.
const unreadableTimeout = 3 * time.Second

// consumer is the state of one run of the command.
type consumer struct {
	o        options
	cluster  *cmdutil.Connection
	client   *kgo.Client
	prober   *cmdutil.Connection // see finishGaps; nil until needed
	selector *selector
	executor *executor // nil without --exec
	out      *output
	text     []byte // reused buffer for one formatted record
	reporter *cmdutil.Reporter
	now      func() time.Time

	showProgress   bool
	started, shown time.Time
	printed        struct{ records, bytes int64 }
	lastFetch      time.Time // time of the last non-empty fetch
	undecided      int64     // records that passUndecided has left out

	// These are used only in a group.
	commits    *commitTracker
	joined     func()      // called when this member has joined the group
	committing sync.Mutex  // held during a commit, so that commits stay in order
	committed  atomic.Bool // the final commit was attempted
	initial    initialCounts
	// syncOutput is cmdutil.Env.OutSync. committing guards syncErr, which is its first error.
	syncOutput func() error
	syncErr    error

	// mu guards the fields below, which the client's rebalance callbacks also change.
	mu           sync.Mutex
	positioned   bool                               // the partitions and their start offsets are known
	reading      map[topicPartition]*partitionState // partitions that have not reached their end
	finished     []topicPartition                   // partitions that have reached their end, but are still fetched
	offsetsDone  int64                              // commits toward offsetsTotal
	offsetsTotal int64                              // 0 if there is no end
}

func newConsumer(env cmdutil.Env, o options, n *cmdutil.Reporter) *consumer {
	c := &consumer{o: o, reporter: n, now: env.Now, started: env.Now(), reading: make(map[topicPartition]*partitionState)}
	c.selector = newSelector(o.selection, n, env.Now)
	c.showProgress = env.OutFile && o.exec == ""

	// The output of a program does not decide what is committed.
	var pipe cmdutil.PipeState
	if o.Group != "" && o.exec == "" {
		pipe = env.OutPipe
		c.syncOutput = env.OutSync
	}
	c.out = newOutput(env.Out, pipe, env.Now)
	if o.Group != "" {
		c.commits = newCommitTracker(c.out)
	}
	return c
}

// partitionState is the read position in one partition.
type partitionState struct {
	from   int64 // records below this offset are skipped
	next   int64
	end    int64 // end offset at startup, or the offset of Range.Until
	probed bool  // a record is known to lie between next and end
	// code is the error of the latest probe, or nil, and replicas the replica count at that time.
	code     *kerr.Error
	replicas int

	takenOver bool // passUndecided fetches in place of the client
}

// unreadable reports whether the latest probe got a storage error from the only replica.
func (at *partitionState) unreadable() bool {
	return at.code == kerr.KafkaStorageError && at.replicas <= 1
}

// run polls and prints records until the requested end.
func (c *consumer) run(stop context.Context) error {
	c.lastFetch = c.now()
	connected, cancel := c.cluster.Reach.UntilRefused(stop)
	defer cancel()
	for !c.done() {
		if stop.Err() != nil {
			if err := c.out.flush(); err != nil {
				return err
			}
			return c.o.interrupted(c.printed.records)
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
		before := c.printed.records
		if err := c.handleFetches(stop, fetches); err != nil {
			return err
		}
		if c.executor != nil && c.printed.records > before {
			_ = c.commit(stop) // so that a crash repeats one record at most; the next commit retries a failure
		}
		c.reportProgress()
		// Flush when no more records are buffered, so that a user who follows the topic sees them
		// now. In a group always flush, so that a rebalance can hand partitions over after the
		// printed records. With a filter too, since the next match may be far away.
		if c.o.Group != "" || c.o.filter != nil || c.client.BufferedFetchRecords() == 0 {
			if err := c.out.flush(); err != nil {
				return err
			}
		}
		if !fetches.Empty() {
			// after printing, so that a slow reader does not look like a stalled broker
			c.lastFetch = c.now()
		} else if c.o.toEnd {
			c.finishGaps(stop)
			if err := c.passUndecided(stop); err != nil {
				return err
			}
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

// done reports whether the requested end has been reached.
func (c *consumer) done() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.o.toEnd && c.positioned && len(c.reading) == 0 || c.o.count > 0 && c.printed.records == c.o.count
}

// reportProgress updates the status line if the records go to a file.
func (c *consumer) reportProgress() {
	now := c.now()
	if !c.showProgress || now.Sub(c.shown) < cmdutil.ProgressInterval {
		return
	}
	c.shown = now
	took := now.Sub(c.started)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.reporter.SetStatus(cmdutil.FormatRecords(c.printed.records) + ", " + cmdutil.FormatThroughput(c.printed.bytes, took) + cmdutil.FormatProgress(c.offsetsDone, c.offsetsTotal, took))
}

// poll waits for records. With toEnd the records are known to exist, so a long stall is an error.
// With toEnd or a pipe it returns empty after a moment, because there may be no record left before
// the end, and the reader may exit.
func (c *consumer) poll(stop context.Context) (kgo.Fetches, error) {
	ctx := stop
	if c.o.toEnd || c.out.pipe != nil {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(stop, adminclient.RetryInterval)
		defer cancel()
	}
	limit := 0 // none
	if c.executor != nil {
		limit = 1 // a rebalance waits for all records of a poll
	}
	fetches := c.client.PollRecords(ctx, limit)
	for _, e := range fetches.Errors() {
		session, outside := errors.AsType[*kgo.ErrGroupSession](e.Err)
		loss, truncated := errors.AsType[*kgo.ErrDataLoss](e.Err)
		switch {
		case errors.Is(e.Err, context.Canceled):
		case truncated:
			c.truncated(loss)
		case outside:
			if err := c.handleSessionError(session.Err); err != nil {
				return nil, c.explainRejectedJoin(stop, err)
			}
		case errors.Is(e.Err, context.DeadlineExceeded):
			if limit := c.stallTimeout(); c.o.toEnd && c.now().Sub(c.lastFetch) >= limit {
				return nil, fmt.Errorf("no records received for %v; still waiting for %s", limit, c.missing())
			}
		default:
			return nil, fmt.Errorf("fetch %s/%d: %w", e.Topic, e.Partition, adminclient.AboutTopic(e.Err, kmsg.ACLOperationRead, e.Topic))
		}
	}
	return fetches, nil
}

// stallTimeout returns how long the remaining partitions may yield no record.
func (c *consumer) stallTimeout() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	limit := fetchStallTimeout
	for _, at := range c.reading {
		if !at.unreadable() {
			return fetchStallTimeout
		}
		limit = unreadableTimeout
	}
	return limit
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
	partitions := slices.SortedFunc(maps.Keys(c.reading), topicPartition.Compare)
	var listed []string
	for _, partition := range partitions[:min(len(partitions), missingListedMax)] {
		r := c.reading[partition]
		text := fmt.Sprintf("%v (offsets %d to %d)", partition, r.next, r.end-1)
		if r.code != nil {
			text += fmt.Sprintf(": %s (%d)", r.code.Message, r.code.Code)
		}
		listed = append(listed, text)
	}
	if more := len(partitions) - len(listed); more > 0 {
		listed = append(listed, "and "+humanize.Count(int64(more), "other partition"))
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

// handleRecord advances the read position and prints r, or runs the program for it, if it is in the
// requested range and matches.
func (c *consumer) handleRecord(stop context.Context, r *kgo.Record) error {
	partition := topicPartition{Topic: r.Topic, Partition: r.Partition}
	at, ok := c.reading[partition]
	if !ok || c.o.count > 0 && c.printed.records == c.o.count {
		return nil
	}
	// With toEnd, a record past the end arrives when the last ones before it no longer exist.
	inRange := r.Offset >= at.from && (!c.o.toEnd || r.Offset < at.end)
	var found examined
	if inRange && !r.Attrs.IsControl() && !c.o.excludes(r) {
		// This comes first, so that a record at which the run stops does not finish its partition.
		var err error
		if c.executor != nil {
			found.matches, err = c.execute(stop, r)
		} else {
			found, err = c.selector.examine(stop, r)
		}
		if err != nil {
			if stop.Err() != nil {
				return nil // run reports the signal
			}
			return errors.Join(err, c.out.flush())
		}
	}
	c.offsetsDone += r.Offset + 1 - at.next
	at.next, at.probed, at.code = r.Offset+1, false, nil
	if c.o.toEnd && at.next >= at.end {
		c.finish(partition)
	}
	if !inRange {
		return nil
	}
	if found.matches {
		c.printed.records++
		c.printed.bytes += int64(len(r.Key) + len(r.Value))
	}
	if found.matches && c.executor == nil {
		c.text = c.o.format.AppendDecoded(c.text[:0], r, found.key, found.value)
		if err := c.out.print(stop, c.text); err != nil {
			return err
		}
	}
	c.scheduleCommit(partition, kgo.EpochOffset{Epoch: r.LeaderEpoch, Offset: r.Offset + 1})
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

// scheduleCommit schedules a group commit of offset for when the reader has taken all output so
// far.
func (c *consumer) scheduleCommit(partition topicPartition, offset kgo.EpochOffset) {
	if c.commits != nil {
		c.commits.add(partition, offset)
	}
}

// truncated handles a log truncation that the client detected while reading. The client has already
// moved back to the first offset that changed.
func (c *consumer) truncated(loss *kgo.ErrDataLoss) {
	c.mu.Lock()
	defer c.mu.Unlock()
	partition := topicPartition{Topic: loss.Topic, Partition: loss.Partition}
	at, ok := c.reading[partition]
	if !ok {
		return
	}
	c.reporter.Printf("%v was truncated: continuing at offset %d instead of %d", partition, loss.ResetTo, loss.ConsumedTo)
	at.next = loss.ResetTo
	if at.from <= loss.ConsumedTo {
		at.from = loss.ResetTo
		c.scheduleCommit(partition, kgo.EpochOffset{Epoch: loss.ResetToEpoch, Offset: loss.ResetTo})
	}
	if c.o.toEnd { // the remaining records that existed at startup are gone
		c.finish(partition)
	}
}
