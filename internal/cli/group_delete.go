package cli

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/adminclient"
)

// DeleteGroupsOptions configures DeleteGroups.
type DeleteGroupsOptions struct {
	Brokers  Brokers
	Names    []string // without duplicates
	IfExists bool     // a missing group is not an error
	Yes      bool     // skip the confirmation prompt
	JSON     bool
}

// DeleteGroups deletes consumer groups with their offsets and prints the result for each. A failure
// does not stop the other deletions and is returned at the end.
func DeleteGroups(ctx context.Context, env Env, o DeleteGroupsOptions) error {
	return administer(ctx, env, o.Brokers, o.run)
}

func (o DeleteGroupsOptions) run(ctx context.Context, env Env, c *connection) error {
	if !o.Yes {
		if err := env.confirm(ctx, "Permanently delete "+strings.Join(o.Names, ", ")+" with all committed offsets?"); err != nil {
			return err
		}
	}
	set := adminclient.GroupSet{adminclient.AnyCoordinator: o.Names}
	responses := adminclient.AskCoordinators(ctx, c.Client, set, func(ctx context.Context, page []string) (adminclient.Results[string, string], error) {
		got := make(adminclient.Results[string, string], len(page))
		// Retry only the groups without a response: a second deletion would report a missing group.
		_, err := withRetry(ctx, func(ctx context.Context) (kadm.DeleteGroupResponses, error) {
			page = slices.DeleteFunc(slices.Clone(page), func(name string) bool { _, done := got[name]; return done })
			responses, err := c.Admin.DeleteGroups(ctx, page...)
			for name, response := range responses {
				got[name] = adminclient.Result[string]{Value: response.ErrMessage, Err: response.Err}
			}
			return responses, err
		})
		return got, err
	})
	list := make([]deletion, 0, len(o.Names))
	for _, name := range o.Names {
		r := responses[name]
		g := deletion{Group: name, Deleted: r.Err == nil}
		if !g.Deleted && !(o.IfExists && errors.Is(r.Err, kerr.GroupIDNotFound)) {
			g.err = groupError(r.Err, r.Value)
		}
		list = append(list, g)
	}
	return printDeleted(env, list, o.JSON)
}

// groupError explains why a group or offset was not deleted. text is the broker's error message.
func groupError(err error, text string) error {
	switch {
	case errors.Is(err, kerr.GroupIDNotFound):
		return adminclient.ErrNoGroup
	case errors.Is(err, kerr.NonEmptyGroup):
		return errors.New("it has active members; stop them first (`oncemq group describe` lists them)")
	case errors.Is(err, kerr.GroupSubscribedToTopic):
		return errors.New("the group is subscribed to the topic; stop its members first")
	}
	return adminclient.BrokerError(err, text)
}

// DeleteOffsetsOptions configures DeleteOffsets.
type DeleteOffsetsOptions struct {
	Brokers Brokers
	Group   string
	Topics  []TopicPartitions
	Yes     bool // skip the confirmation prompt
	JSON    bool
}

// DeleteOffsets deletes committed offsets of a group and prints the result for each. The group may
// have members, but none that subscribe to the topic.
func DeleteOffsets(ctx context.Context, env Env, o DeleteOffsetsOptions) error {
	return administer(ctx, env, o.Brokers, o.run)
}

func (o DeleteOffsetsOptions) run(ctx context.Context, env Env, c *connection) error {
	committed, err := c.committed(ctx, o.Group)
	if err != nil {
		return err
	}
	var set kadm.TopicsSet
	for _, t := range o.Topics {
		if len(t.Partitions) == 0 {
			t.Partitions = slices.Collect(maps.Keys(committed[t.Topic]))
		}
		if len(t.Partitions) == 0 {
			return fmt.Errorf("group %s has no committed offset in topic %s: see `oncemq group describe %[1]s`", o.Group, t.Topic)
		}
		set.Add(t.Topic, t.Partitions...)
	}
	if !o.Yes {
		if err := env.confirm(ctx, fmt.Sprintf("Delete offsets of group %s in %s?", o.Group, strings.Join(set.Sorted().Topics(), ", "))); err != nil {
			return err
		}
	}
	var partitions []topicPartition
	for _, t := range set.Sorted() {
		partitions = append(partitions, adminclient.PartitionsOf(t.Topic, t.Partitions)...)
	}
	responses := c.AskInCommitPages(ctx, o.Group, partitions, func(ctx context.Context, page []topicPartition) (adminclient.Results[topicPartition, struct{}], error) {
		responses, err := c.Admin.DeleteOffsets(ctx, o.Group, adminclient.ByTopic(page).IntoSet())
		got := make(adminclient.Results[topicPartition, struct{}], len(page))
		for topic, errs := range responses {
			for partition, err := range errs {
				got[topicPartition{Topic: topic, Partition: partition}] = adminclient.Result[struct{}]{Err: err}
			}
		}
		return got, err
	})
	list := make([]deletion, len(partitions))
	for i, p := range partitions {
		err := responses[p].Err
		list[i] = deletion{Group: o.Group, Topic: p.Topic, Partition: &p.Partition, Deleted: err == nil, err: groupError(err, "")}
	}
	return printDeleted(env, list, o.JSON)
}
