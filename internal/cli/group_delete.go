package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

// DeleteGroupsOptions configures DeleteGroups.
type DeleteGroupsOptions struct {
	Brokers  []string
	Names    []string // without duplicates
	IfExists bool     // a missing group is not an error
	Yes      bool     // skip the confirmation prompt
	JSON     bool
}

// DeleteGroups deletes consumer groups with their offsets and prints the result for each. A failure
// does not stop the other deletions and is returned at the end.
func DeleteGroups(ctx context.Context, env Env, o DeleteGroupsOptions) error {
	c, err := connect(ctx, o.Brokers, env.reporter(), kgo.ClientID("oncemq"))
	if err != nil {
		return err
	}
	defer c.close()
	if !o.Yes {
		if err := env.confirm(ctx, "Permanently delete "+strings.Join(o.Names, ", ")+" with all committed offsets?"); err != nil {
			return err
		}
	}
	responses, failure := withRetry(ctx, func(ctx context.Context) (kadm.DeleteGroupResponses, error) {
		return c.admin.DeleteGroups(ctx, o.Names...)
	})
	if errors.Is(failure, context.Canceled) {
		return ErrInterrupted
	}
	list := make([]deletion, 0, len(o.Names))
	for _, name := range o.Names {
		response, ok := responses[name]
		if !ok {
			response.Err = cmp.Or(simplifyError(failure), errMissingResult)
		}
		g := deletion{Group: name, Deleted: response.Err == nil}
		if !g.Deleted && !(o.IfExists && errors.Is(response.Err, kerr.GroupIDNotFound)) {
			g.Error = groupError(response.Err, response.ErrMessage).Error()
		}
		list = append(list, g)
	}
	return printDeleted(env, list, o.JSON)
}

// groupError explains why a group or offset was not deleted. text is the broker's error message.
func groupError(err error, text string) error {
	switch {
	case errors.Is(err, kerr.GroupIDNotFound):
		return errNoGroup
	case errors.Is(err, kerr.NonEmptyGroup):
		return errors.New("it has active members; stop them first (`oncemq group describe` lists them)")
	case errors.Is(err, kerr.GroupSubscribedToTopic):
		return errors.New("the group is subscribed to the topic; stop its members first")
	}
	return brokerError(err, text)
}

// DeleteOffsetsOptions configures DeleteOffsets.
type DeleteOffsetsOptions struct {
	Brokers []string
	Group   string
	Topics  []TopicPartitions
	Yes     bool // skip the confirmation prompt
	JSON    bool
}

// DeleteOffsets deletes committed offsets of a group and prints the result for each. The group may
// have members, but none that subscribe to the topic.
func DeleteOffsets(ctx context.Context, env Env, o DeleteOffsetsOptions) error {
	c, err := connect(ctx, o.Brokers, env.reporter(), kgo.ClientID("oncemq"))
	if err != nil {
		return err
	}
	defer c.close()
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
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	responses, err := c.admin.DeleteOffsets(ctx, o.Group, set)
	if errors.Is(err, context.Canceled) {
		return ErrInterrupted
	}
	if err != nil {
		return fmt.Errorf("delete offsets of group %s: %w", o.Group, groupError(err, ""))
	}
	var list []deletion
	set.Sorted().Each(func(topic string, partition int32) {
		err, ok := responses.Lookup(topic, partition)
		if !ok {
			err = errMissingResult
		}
		d := deletion{Group: o.Group, Topic: topic, Partition: &partition, Deleted: err == nil}
		if err != nil {
			d.Error = groupError(err, "").Error()
		}
		list = append(list, d)
	})
	return printDeleted(env, list, o.JSON)
}
