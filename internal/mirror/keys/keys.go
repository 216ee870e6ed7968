// Package keys compares the idempotency keys of mirrors with those of their source.
//
// A partition has the keys of all its records from its key floor on. So a mirror lacks keys if its
// floor is above the source's, and it then learns them from its records (partition.Replica.LearnKeys).
// With equal floors it can still lack those whose records it never got, which the numbers of keys show.
//
// The two clusters expire and evict keys at slightly different offsets. Keys that the mirror has let
// expire, or has evicted at the source's limit, are therefore no difference.
package keys

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/mirror/difference"
)

// pollsPerWait is how often a Resolve compares again within Comparer.Wait.
const pollsPerWait = 10

// Topic is a mirror that follows its source.
type Topic struct {
	Name       string
	Partitions int32
	// Settings are those that the mirror has, or is about to get.
	Settings settings.Keys
	// Overridden names the settings that do not come from the source.
	Overridden []string
}

// Comparer is the part of a comparison for idempotency keys. It is safe for concurrent use.
type Comparer struct {
	Source, Destination *adminclient.Client
	Now                 func() time.Time
	// Wait is how long a Resolve waits for a mirror to learn its keys, which then goes on without it.
	Wait time.Duration
}

// Compare returns at most one difference for each topic and cause. Those of mirrors that can learn the
// keys have a Resolve. An error does not hide the differences of other partitions.
func (c Comparer) Compare(ctx context.Context, topics []Topic) (found []difference.Difference, _ error) {
	topics = slices.DeleteFunc(slices.Clone(topics), func(t Topic) bool { return t.Settings.By == settings.KeyByNone })
	findings, err := c.find(ctx, topics)

	for _, t := range topics {
		lacks := make(map[lack]bool)
		for _, at := range t.partitions() {
			lacks[findings[at].lack] = true
		}

		// The texts have no numbers, because a planned promotion recognizes a difference by its text.
		describe := func(cause string) difference.Difference {
			return difference.New(adminapi.KeysDiffer, t.Name, "mirror %s %s", t.Name, cause)
		}
		if lacks[lackSettings] || lacks[lackUnread] {
			d := describe("is still learning idempotency keys from its older records")
			found = append(found, d.ResolvedBy(func(ctx context.Context) error { return c.learn(ctx, t) }))
		}
		if lacks[lackVersion] {
			found = append(found, describe("lacks idempotency keys of its window, and can learn them only at cluster version 5: "+
				"upgrade the destination, and run `oncemq cluster finalize`"))
		}
		if lacks[lackRoom] {
			found = append(found, describe("has evicted idempotency keys that the source still has: raise its dedup.keys.max"))
		}
		if lacks[lackRecords] {
			found = append(found, describe("lacks the idempotency keys of records that it does not have, for example because "+
				"the source deleted or compacted them first: a resend of those is stored again until their keys have expired"))
		}
	}
	return found, err
}

// learn makes a mirror learn the keys that it lacks. It returns nil only if none is missing afterward.
// Other errors are left to the next comparison, so that they hold no checkpoint back twice.
func (c Comparer) learn(ctx context.Context, t Topic) error {
	for polls := 0; ; polls++ {
		findings, err := c.find(ctx, []Topic{t})
		if err == nil && len(findings) == 0 {
			return nil
		}

		from := make(map[adminclient.TopicPartition]batch.Offset)
		canChange := false
		for at, f := range findings {
			if f.lack == lackUnread {
				from[at] = f.from
			}
			canChange = canChange || f.lack == lackUnread || f.lack == lackSettings
		}

		if err := c.startLearning(ctx, from); err != nil {
			return err
		}
		if !canChange || err != nil || polls == pollsPerWait {
			return difference.ErrInProgress
		}

		if !delay.Sleep(ctx, c.Wait/pollsPerWait) {
			return difference.ErrInProgress
		}
	}
}

func (c Comparer) startLearning(ctx context.Context, from map[adminclient.TopicPartition]batch.Offset) error {
	partitions := slices.Collect(maps.Keys(from))
	leaders, err := c.leaders(ctx, c.Destination, partitions)
	for at, r := range leaders.KeyCoverage(ctx, from, true) {
		if err == nil && r.Err != nil {
			err = fmt.Errorf("%v: %w", at, r.Err)
		}
	}
	if err != nil {
		return fmt.Errorf("make a mirror learn idempotency keys: %w", err)
	}
	return nil
}

func (t *Topic) partitions() []adminclient.TopicPartition {
	return adminclient.AllPartitions(t.Name, int(t.Partitions))
}

// leaders leaves out the topics that it cannot look up, whose partitions then have no leader.
func (c Comparer) leaders(ctx context.Context, client *adminclient.Client, of []adminclient.TopicPartition) (_ *adminclient.Leaders, err error) {
	var details []kadm.TopicDetail
	for name, r := range client.LookupTopics(ctx, adminclient.ByTopic(of).Topics()) {
		if r.Err != nil {
			err = fmt.Errorf("topic %s: %w", name, r.Err)
			continue
		}
		details = append(details, r.Value)
	}

	leaders := client.Leaders(c.Now, details...)
	leaders.SkipLeaderless = true
	return leaders, err
}
