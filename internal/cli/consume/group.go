package consume

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
)

const (
	// commitInterval is the time between commits. Records that a killed member printed after its
	// last commit are printed again.
	commitInterval = time.Second
	// sessionTimeout is how long a killed member's partitions stall. Kafka's 45 s suit services.
	sessionTimeout = 10 * time.Second
	// heartbeatInterval determines how soon a member learns of a rebalance.
	heartbeatInterval = time.Second
	// drainMax limits how long a rebalance or a signal waits for the reader to empty the pipe.
	drainMax = 2 * time.Second
	// firstReadMax limits how long the command waits at its end for a reader that has read nothing.
	// Otherwise a parent process that reads only after the command has exited would wait forever.
	firstReadMax = 30 * time.Second
)

// errReaderClosed means that the reader of stdout closed the pipe before the end.
var errReaderClosed = errors.New("the reader closed the pipe; the group resumes at the first unread record")

// errNeverRead means that the reader of stdout read nothing within firstReadMax.
var errNeverRead = errors.New("nothing was read from the pipe, so no record is committed; " +
	"to read only after this command exits, redirect its output to a file")

// groupOptions returns the client options for a group member, or nil without a group. The client
// runs the callbacks on its own goroutines, but revokes no partition between a poll and
// AllowRebalance.
func (c *consumer) groupOptions() []kgo.Opt {
	if c.o.Group == "" {
		return nil
	}
	opts := []kgo.Opt{
		kgo.ConsumerGroup(c.o.Group),
		// Kafka's defaults; members must share one
		kgo.Balancers(kgo.RangeBalancer(), kgo.CooperativeStickyBalancer()),
		kgo.SessionTimeout(sessionTimeout),
		kgo.HeartbeatInterval(heartbeatInterval),
		kgo.MetadataMaxAge(addedInterval),
		kgo.BlockRebalanceOnPoll(),
		// autocommit would commit neither a starting offset nor a lower one
		kgo.DisableAutoCommit(),
		kgo.OnPartitionsAssigned(c.assigned),
		kgo.AdjustFetchOffsetsFn(c.resume),
		kgo.OnPartitionsRevoked(c.revoked),
		kgo.OnPartitionsLost(c.lost),
	}
	if c.o.exec != "" {
		opts = append(opts, kgo.RebalanceTimeout(execRebalanceTimeout))
	}
	return opts
}

// runInGroup joins the group, reads the assigned partitions, commits and leaves.
func (c *consumer) runInGroup(stop context.Context, env cmdutil.Env) error {
	if env.OutReceiptOnly && c.executor == nil {
		c.reporter.Printf("warning: stdout is a socket whose reader this command cannot see, so a record is committed " +
			"once the other end has received it; a reader that exits early skips what it has not read")
	}
	c.joined = sync.OnceFunc(c.reporter.Watch(cmdutil.Waiting("joining group " + c.o.Group)))
	defer c.joined()
	c.client.AddConsumeTopics(c.o.topics...)
	ctx := context.WithoutCancel(stop)
	running, cancelCommit := context.WithCancel(ctx)
	// A commit that fails is retried by the next one.
	stopCommits := cmdutil.Every(commitInterval, func() { _ = c.commit(running) }, func() {})
	// An active reader has no time limit until a signal arrives, and drainMax from then on.
	reader, cancelReader := c.o.workContext(stop)
	defer cancelReader()
	c.out.abandonWrites(reader, env)
	err := c.run(stop)
	c.client.AllowRebalance()
	if !c.out.awaitReader(reader) && err == nil {
		err = errNeverRead
	}
	cancelCommit()
	stopCommits()
	failure := c.commit(ctx)
	c.committed.Store(true)
	c.release(nil)
	err = c.outcome(stop, err)
	if failure != nil {
		err = errors.Join(err, fmt.Errorf("commit offsets of group %s: %w\nthe last records will be %s again",
			c.o.Group, adminclient.Simplify(failure), c.o.handled()))
	}
	leaving, cancel := context.WithTimeout(ctx, cmdutil.OptionalTimeout)
	defer cancel()
	_ = c.client.LeaveGroupContext(leaving) // on failure the session times out
	return err
}

// outcome combines the result of run with whether the reader took everything.
func (c *consumer) outcome(stop context.Context, err error) error {
	incomplete := errors.Is(err, errReaderClosed) || errors.Is(err, syscall.EPIPE) || errors.Is(err, syscall.ECONNRESET) && c.out.written.mayBeReset.Load() ||
		errors.Is(err, cmdutil.ErrWriteAbandoned) || err == nil && c.commits.unread()
	switch {
	case !incomplete:
		return err
	case stop.Err() != nil: // Ctrl-C ends the reader too
		c.reporter.Printf("group %s: the records that the reader has not taken yet will be printed again", c.o.Group)
		return c.o.interrupted(c.printed.records)
	}
	return errReaderClosed
}

// commit commits the offsets that are ready. Those that fail stay ready.
func (c *consumer) commit(ctx context.Context) (err error) {
	c.committing.Lock()
	defer c.committing.Unlock()
	offsets := c.commits.uncommitted()
	if len(offsets) == 0 {
		return nil
	}
	if err := c.syncPrinted(); err != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(ctx, cmdutil.RequestTimeout)
	defer cancel()
	c.client.CommitOffsetsSync(kgo.PreCommitFnContext(ctx, c.initial.annotate), nestByTopic(offsets),
		func(_ *kgo.Client, _ *kmsg.OffsetCommitRequest, response *kmsg.OffsetCommitResponse, failure error) {
			if err = failure; err != nil {
				return
			}
			for _, topic := range response.Topics {
				for _, p := range topic.Partitions {
					if p.ErrorCode != 0 {
						err = adminclient.AboutTopic(kerr.ErrorForCode(p.ErrorCode), kmsg.ACLOperationRead, topic.Topic)
						continue
					}
					partition := topicPartition{Topic: topic.Topic, Partition: p.Partition}
					c.commits.committed(partition, offsets[partition])
				}
			}
		})
	if errors.Is(err, kerr.PolicyViolation) {
		return adminclient.ErrCommitToMirror
	}
	return err
}

// syncPrinted makes the records in an output file durable, or else a power loss could keep their
// commit and lose them. A failure is final, because a second fsync can succeed although the bytes
// are gone. c.committing must be held.
func (c *consumer) syncPrinted() error {
	if c.syncOutput == nil || c.syncErr != nil {
		return c.syncErr
	}

	c.syncErr = c.syncOutput()
	if c.syncErr != nil {
		c.reporter.Printf("warning: the output file may be incomplete, so no more records are committed: %v", c.syncErr)
	}
	return c.syncErr
}

// assigned is the callback for newly assigned partitions. If there are any, resume is called next.
func (c *consumer) assigned(_ context.Context, _ *kgo.Client, more map[string][]int32) {
	c.joined()
	partitions := flatten(more)
	c.release(partitions)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.positioned = len(partitions) == 0
	if c.positioned && len(c.reading) == 0 {
		c.reporter.Printf("group %s assigned all partitions of topic %s to other members", c.o.Group, strings.Join(c.o.topics, ", "))
	}
}

// resume chooses the start offsets, given the group's committed offsets.
func (c *consumer) resume(ctx context.Context, offsets map[string]map[int32]kgo.Offset) (map[string]map[int32]kgo.Offset, error) {
	committed := make(map[topicPartition]kgo.EpochOffset)
	partitions := make(map[string][]int32)
	for topic, numbers := range offsets {
		for number, offset := range numbers {
			partitions[topic] = append(partitions[topic], number)
			partition := topicPartition{Topic: topic, Partition: number}
			if at := c.commits.resume(partition, offset.EpochOffset()); at.Offset >= 0 {
				committed[partition] = at
			}
		}
	}
	var starts map[topicPartition]kgo.Offset
	l, err := topicLeaders(ctx, c.cluster, cmdutil.Env{Now: c.now}, c.o.topics)
	if err == nil {
		err = c.loadInitialCounts(ctx, l)
	}
	if err == nil {
		starts, err = c.startOffsets(ctx, l, flatten(partitions), committed)
	}
	if err != nil {
		return nil, cmp.Or(ctx.Err(), err)
	}
	_ = c.commit(ctx) // the starting offsets; the next commit retries after a failure
	c.client.ResumeFetchPartitions(partitions)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.positioned = true
	return nestByTopic(starts), nil
}

// revoked commits before partitions go to other members.
func (c *consumer) revoked(ctx context.Context, client *kgo.Client, partitions map[string][]int32) {
	if !c.committed.Load() {
		draining, cancel := context.WithTimeout(ctx, drainMax)
		defer cancel()
		c.out.drain(draining)
		if err := c.commit(ctx); err != nil {
			c.reporter.Printf("group %s: the last records may be %s again: %v", c.o.Group, c.o.handled(), adminclient.Simplify(err))
		}
	}
	c.lost(ctx, client, partitions)
}

// release drops the revoked partitions that were not assigned again.
func (c *consumer) release(assigned []topicPartition) {
	if c.commits.release(assigned) {
		c.reporter.Printf("group %s rebalanced before the last records were read and committed; they will be %s again", c.o.Group, c.o.handled())
	}
}

// lost stops reading and committing partitions that other members may have by now.
func (c *consumer) lost(_ context.Context, _ *kgo.Client, unavailable map[string][]int32) {
	partitions := flatten(unavailable)
	// Waiting for a commit in flight keeps it from being sent in the next generation.
	c.committing.Lock()
	c.commits.suspend(partitions)
	c.committing.Unlock()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.positioned = false
	for _, partition := range partitions {
		delete(c.reading, partition)
	}
}

// handleSessionError handles the end of a group session. The client rejoins by itself, so it
// returns an error only if rejoining cannot help.
func (c *consumer) handleSessionError(why error) error {
	kafkaErr, ok := errors.AsType[*kerr.Error](why)
	switch {
	case !ok || kafkaErr.Retriable: // reachability reports unreachable brokers
		return nil
	case kafkaErr == kerr.UnknownMemberID || kafkaErr == kerr.IllegalGeneration:
		c.reporter.Printf("this member was removed from group %s; rejoining, and the last records may be %s again", c.o.Group, c.o.handled())
		return nil
	case kafkaErr == kerr.InconsistentGroupProtocol:
		return fmt.Errorf("join group %s: its members are not consumers, or support neither the range nor the cooperative-sticky assignor; use another group", c.o.Group)
	}
	return fmt.Errorf("join group %s: %w", c.o.Group, why)
}

// explainRejectedJoin replaces err if the group is a share group, which has no error code of its own.
func (c *consumer) explainRejectedJoin(ctx context.Context, err error) error {
	if errors.Is(err, kerr.GroupAuthorizationFailed) {
		return err
	}
	if g := c.cluster.GroupMembers(ctx, adminclient.OneGroup(c.o.Group))[c.o.Group]; g.Value.IsShare() {
		return fmt.Errorf("join group %s: it is a share group; use --share-group, or another name", c.o.Group)
	}
	return err
}
