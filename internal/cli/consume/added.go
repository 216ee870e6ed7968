package consume

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
)

// addedInterval is how often the command looks for partitions that were added to its topics.
const addedInterval = 5 * time.Second

// countPrefix begins the metadata of a commit, and is followed by the topic's initial count.
const countPrefix = adminclient.InitialCountPrefix

// initialCounts has the number of partitions that each topic had when the reading began: at the
// start of the command, or at the first run of its consumer group. It is safe for concurrent use.
//
// --offset applies only to those partitions. All records of an added partition are newer than the
// start, so it is read from its beginning. Otherwise -o end would skip whatever the partition has
// received before the command notices it.
//
// A group keeps the count in the metadata of its commits, so that it outlasts the command. A missing
// commit alone does not mark a partition as added: two members may start together, and one of them
// commits first.
type initialCounts struct {
	mu      sync.Mutex
	byTopic map[string]int32
}

// lower records that a topic had at most count partitions when the reading began.
func (c *initialCounts) lower(topic string, count int32) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.byTopic == nil {
		c.byTopic = make(map[string]int32)
	}
	if known, ok := c.byTopic[topic]; !ok || count < known {
		c.byTopic[topic] = count
	}
}

// added reports whether a partition was added after the reading began.
func (c *initialCounts) added(partition topicPartition) bool {
	c.mu.Lock()
	defer c.mu.Unlock()

	count, ok := c.byTopic[partition.Topic]
	return ok && partition.Partition >= count
}

// adopt applies the commits of a group. If only other clients have committed in a topic, every
// partition without a commit counts as added, which can repeat records but skips none.
func (c *initialCounts) adopt(commits kadm.OffsetResponses) {
	for topic, partitions := range commits {
		var committed, noted bool
		for _, commit := range partitions {
			if commit.At < 0 {
				continue
			}
			committed = true

			text, ours := strings.CutPrefix(commit.Metadata, countPrefix)
			if count, err := strconv.ParseInt(text, 10, 32); ours && err == nil {
				c.lower(topic, int32(count))
				noted = true
			}
		}

		if committed && !noted {
			c.lower(topic, firstUncommitted(partitions))
		}
	}
}

// firstUncommitted returns the lowest partition without a commit.
func firstUncommitted(commits map[int32]kadm.OffsetResponse) int32 {
	for partition := int32(0); ; partition++ {
		if commit, ok := commits[partition]; !ok || commit.At < 0 {
			return partition
		}
	}
}

// annotate puts the counts into the metadata of a commit. It never fails.
func (c *initialCounts) annotate(request *kmsg.OffsetCommitRequest) error {
	c.mu.Lock()
	defer c.mu.Unlock()

	for _, topic := range request.Topics {
		metadata := countPrefix + strconv.Itoa(int(c.byTopic[topic.Topic]))
		for i := range topic.Partitions {
			topic.Partitions[i].Metadata = &metadata
		}
	}
	return nil
}

// loadInitialCounts reads the counts from all commits of the group. The client fetches only those of
// this member's partitions, which may all be added ones.
func (c *consumer) loadInitialCounts(ctx context.Context, l *adminclient.Leaders) error {
	commits, err := cmdutil.WithRetry(ctx, func(ctx context.Context) (kadm.OffsetResponses, error) {
		return c.cluster.Admin.FetchOffsets(ctx, c.o.Group)
	})
	if err != nil {
		return fmt.Errorf("fetch offsets of group %s: %w", c.o.Group, err)
	}

	dropLogStarts(ctx, l, commits)
	c.initial.adopt(commits)
	return nil
}

// dropLogStarts removes the commits that may be the broker's own. It commits the start of each empty
// partition when a group begins, which does not show that the other partitions are added ones.
func dropLogStarts(ctx context.Context, l *adminclient.Leaders, commits kadm.OffsetResponses) {
	var bare []topicPartition
	commits.DeleteFunc(func(commit kadm.OffsetResponse) bool {
		if commit.LeaderEpoch != noEpoch || commit.Metadata != "" {
			return false
		}
		if commit.At > 0 && l.Topics.Has(commit.Topic) {
			bare = append(bare, topicPartition{Topic: commit.Topic, Partition: commit.Partition})
		}
		return commit.At == 0
	})

	for at, start := range l.Starts(ctx, bare) {
		if start.Err == nil && start.Value.Offset == commits[at.Topic][at.Partition].At {
			delete(commits[at.Topic], at.Partition)
		}
	}
}

// followAdded makes a command without a group read the partitions that are added to its topics,
// until the returned function is called. In a group, a rebalance does that.
func (c *consumer) followAdded(ctx context.Context) (end func()) {
	ctx, cancel := context.WithCancel(ctx)
	stop := cmdutil.Every(addedInterval, func() {
		// A lookup that fails is repeated, and meanwhile the records wait in their partitions.
		var ignored adminclient.Failures
		for _, topic := range cmdutil.ExistingTopics(c.o.topics, c.cluster.LookupTopics(ctx, c.o.topics), &ignored) {
			c.readAdded(topic)
		}
	}, func() {})

	return func() {
		cancel()
		stop()
	}
}

// readAdded starts to read the partitions of a topic that the command does not read yet.
func (c *consumer) readAdded(topic kadm.TopicDetail) {
	starts := make(map[topicPartition]kgo.Offset)
	c.mu.Lock()
	for number := range topic.Partitions {
		if partition := (topicPartition{Topic: topic.Topic, Partition: number}); c.reading[partition] == nil {
			c.reading[partition] = new(partitionState)
			starts[partition] = kgo.NewOffset().AtStart()
		}
	}
	c.mu.Unlock()

	if len(starts) > 0 {
		c.client.AddConsumePartitions(nestByTopic(starts))
	}
}
