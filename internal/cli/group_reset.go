package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/adminclient/offsetspec"
	"github.com/oncemq/oncemq/internal/cli/escape"
)

// TopicPartitions selects partitions of a topic. If Partitions is empty, it selects all.
type TopicPartitions struct {
	Topic      string
	Partitions []int32
}

// ParseTopicPartitions parses TOPIC or TOPIC:N,... and rejects duplicate topics. Its errors are
// usage errors.
func ParseTopicPartitions(texts []string) ([]TopicPartitions, error) {
	var all []TopicPartitions
	seen := make(map[string]bool)
	for _, text := range texts {
		topic, numbers, some := strings.Cut(text, ":")
		t := TopicPartitions{Topic: topic}
		if some {
			for number := range strings.SplitSeq(numbers, ",") {
				n, err := strconv.ParseInt(number, 10, 32)
				if err != nil || n < 0 {
					return nil, fmt.Errorf("%q is not TOPIC or TOPIC:PARTITION[,...]", text)
				}
				t.Partitions = append(t.Partitions, int32(n))
			}
		}
		if topic == "" {
			return nil, fmt.Errorf("%q has no topic name", text)
		}
		if seen[topic] {
			return nil, fmt.Errorf("topic %s is given more than once", topic)
		}
		all, seen[topic] = append(all, t), true
	}
	return all, nil
}

// ResetGroupOptions configures ResetGroup.
type ResetGroupOptions struct {
	Brokers Brokers
	Group   string
	Topics  []TopicPartitions // empty: all topics with a committed offset
	To      offsetspec.Range
	Shift   int64 // unless 0, move the committed offset by this much and ignore To
	Execute bool  // commit the offsets; otherwise only print them
	JSON    bool
}

// ResetGroup commits new offsets for a group without members and prints them next to the old ones.
// The group need not exist. Nothing is committed unless the new offset of every partition is known.
// Rejected commits are returned as an error at the end.
func ResetGroup(ctx context.Context, env Env, o ResetGroupOptions) error {
	return administer(ctx, env, o.Brokers, o.run)
}

func (o ResetGroupOptions) run(ctx context.Context, env Env, c *connection) error {
	n := env.reporter()
	g, name := c.GroupMembers(ctx, adminclient.GroupSet{adminclient.AnyCoordinator: {o.Group}})[o.Group], escape.Name(o.Group)
	switch {
	case errors.Is(g.Err, adminclient.ErrNoGroup) && len(o.Topics) > 0 && o.Shift == 0:
		n.printf("group %s does not exist yet; consumers that join it will start at these offsets", name)
	case g.Err != nil:
		return fmt.Errorf("reset group %s: %w", name, adminclient.Simplify(g.Err))
	case len(g.Value.Members) > 0:
		return fmt.Errorf("group %s has active members, which would ignore the reset; stop them first: %s", name, formatMembers(g.Value.Members))
	}
	committed, err := c.committed(ctx, o.Group)
	if err != nil {
		return err
	}
	var missing adminclient.Failures
	list := c.planReset(ctx, env, o, committed, &missing)
	if ctx.Err() != nil {
		return ErrInterrupted
	}
	if err := missing.Err(); err != nil {
		if !o.Execute && len(list) > 0 {
			err = errors.Join(printReset(env, list, o.JSON), err)
		}
		return fmt.Errorf("%w\nnothing was changed", err)
	}
	if len(list) == 0 {
		return fmt.Errorf("group %s has no committed offsets in the selected topics; use --topic and --to", name)
	}
	if o.Execute {
		err = c.CommitReset(ctx, o.Group, list)
	}
	err = errors.Join(printReset(env, list, o.JSON), err)
	if !o.Execute && err == nil {
		n.printf("dry run: nothing was changed; use --execute to apply")
	}
	return err
}

// namesMax limits the members listed in an error.
const namesMax = 5

// formatMembers lists up to namesMax members.
func formatMembers(members []adminclient.Member) string {
	var all []string
	for i, m := range members {
		if i == namesMax {
			all = append(all, fmt.Sprintf("%d more", len(members)-i))
			break
		}
		all = append(all, fmt.Sprintf("%s at %s (%s)", escape.Name(m.Client), escape.Name(strings.TrimPrefix(m.Host, "/")), escape.Name(m.ID)))
	}
	return strings.Join(all, ", ")
}

// planReset computes the new offset of each partition, and adds those that it cannot to missing.
func (c *connection) planReset(ctx context.Context, env Env, o ResetGroupOptions, committed kadm.OffsetResponses, missing *adminclient.Failures) []adminclient.ResetPartition {
	if len(o.Topics) == 0 {
		for _, topic := range committed.Partitions().Sorted().Topics() {
			o.Topics = append(o.Topics, TopicPartitions{Topic: topic})
		}
	}
	l, chosen := c.selectTopics(ctx, env, o.Topics, missing)
	return l.PlanReset(ctx, adminclient.Reset{
		Group: o.Group, Partitions: chosen, Committed: committed, To: o.To, Shift: o.Shift, DryRun: !o.Execute, Notef: env.reporter().printf,
	}, missing)
}

// selectTopics returns the selected partitions, sorted within each topic, and their leaders. It
// adds those that do not exist to missing.
func (c *connection) selectTopics(ctx context.Context, env Env, selected []TopicPartitions, missing *adminclient.Failures) (*adminclient.Leaders, []topicPartition) {
	names := make([]string, len(selected))
	for i, t := range selected {
		names[i] = t.Topic
	}
	l := c.Leaders(env.Now, existingTopics(names, c.LookupTopics(ctx, names), missing)...)
	var chosen []topicPartition
	for _, t := range selected {
		detail, exists := l.Topics[t.Topic]
		if !exists {
			continue
		}
		if len(t.Partitions) == 0 {
			t.Partitions = []int32{AnyPartition}
		}
		for _, partition := range slices.Compact(slices.Sorted(slices.Values(t.Partitions))) {
			partitions, err := selectPartitions(detail, partition)
			missing.AddError(err)
			chosen = append(chosen, adminclient.PartitionsOf(t.Topic, partitions)...)
		}
	}
	return l, chosen
}

func printReset(env Env, list []adminclient.ResetPartition, asJSON bool) error {
	if asJSON {
		return PrintJSON(env.Out, list...)
	}
	t := newTable("TOPIC", "PARTITION", "COMMITTED", "NEW")
	for _, p := range list {
		if p.Error == "" {
			t.add(p.Topic, p.Partition, numberOr(p.Committed, "-"), p.New)
		}
	}
	return t.print(env.Out)
}
