package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/cli/offsetspec"
)

// TopicPartitions are partitions of a topic; no Partitions: all that there are.
type TopicPartitions struct {
	Topic      string
	Partitions []int32
}

// ParseTopicPartitions reads TOPIC or TOPIC:N,..., each topic once. An error is a mistake in asking.
func ParseTopicPartitions(texts []string) ([]TopicPartitions, error) {
	var all []TopicPartitions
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
			return nil, fmt.Errorf("%q names no topic", text)
		}
		if slices.ContainsFunc(all, func(other TopicPartitions) bool { return other.Topic == topic }) {
			return nil, fmt.Errorf("topic %s is named twice", topic)
		}
		all = append(all, t)
	}
	return all, nil
}

// ResetGroupOptions says where a group shall go on.
type ResetGroupOptions struct {
	Brokers []string
	Group   string
	Topics  []TopicPartitions // none: all in which the group has a committed offset
	To      offsetspec.Range
	Shift   int64 // not 0: so far from the committed offset, and To is not looked at
	Execute bool  // else only what would be done is printed
	JSON    bool
}

// resetPartition is what becomes of a partition, as JSON.
type resetPartition struct {
	Group     string `json:"group"`
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Committed *int64 `json:"committed_offset"` // null: none
	New       int64  `json:"new_offset"`
	DryRun    bool   `json:"dry_run"`
	Error     string `json:"error,omitempty"`
}

// ResetGroup commits other offsets for a group that has no members, and prints them beside the old ones. The group need not
// exist. A partition whose offset is not taken is an error at the end.
func ResetGroup(ctx context.Context, env Env, o ResetGroupOptions) error {
	n := env.reporter()
	c, err := connect(ctx, o.Brokers, n, kgo.ClientID("oncemq"))
	if err != nil {
		return err
	}
	defer c.close()
	g := c.groups(ctx, o.Group)[o.Group]
	switch {
	case errors.Is(g.err, errNoGroup) && len(o.Topics) > 0 && o.Shift == 0:
		n.printf("there is no group %s yet: consumers that join it begin there", o.Group)
	case g.err != nil:
		return fmt.Errorf("reset group %s: %w", o.Group, g.err)
	case len(g.members) > 0:
		return fmt.Errorf("group %s has members, which would go on from where they are; stop them first: %s", o.Group, formatMembers(g.members))
	}
	list, err := c.planReset(ctx, n, o)
	if ctx.Err() != nil {
		return ErrInterrupted
	}
	if err != nil {
		return err
	}
	if len(list) == 0 {
		return fmt.Errorf("group %s has committed no offsets there: name topics with --topic, and an offset with --to", o.Group)
	}
	if o.Execute {
		err = c.commit(ctx, o.Group, list)
	}
	err = errors.Join(printReset(env, list, o.JSON), err)
	if !o.Execute && err == nil {
		n.printf("this was a dry run: with --execute it is done")
	}
	return err
}

// namesMax is how many members are named.
const namesMax = 5

// names tells for a person who the members are.
func formatMembers(members []member) string {
	var all []string
	for i, m := range members {
		if i == namesMax {
			all = append(all, fmt.Sprintf("%d more", len(members)-i))
			break
		}
		all = append(all, fmt.Sprintf("%s at %s (%s)", printable(m.Client), strings.TrimPrefix(printable(m.Host), "/"), printable(m.ID)))
	}
	return strings.Join(all, ", ")
}

// plan finds the new offset of each partition.
func (c *connection) planReset(ctx context.Context, n *reporter, o ResetGroupOptions) ([]resetPartition, error) {
	committed, err := c.committed(ctx, o.Group)
	if err != nil {
		return nil, err
	}
	if len(o.Topics) == 0 {
		for _, topic := range committed.Partitions().Sorted().Topics() {
			o.Topics = append(o.Topics, TopicPartitions{Topic: topic})
		}
	}
	var list []resetPartition
	for _, t := range o.Topics {
		chosen, err := c.selectPartitions(ctx, t)
		if err != nil {
			return nil, err
		}
		spans, err := c.spans(ctx, t.Topic)
		if err != nil {
			return nil, err
		}
		since, err := c.offsetsAtTime(ctx, t.Topic, o.To.From)
		if err != nil {
			return nil, err
		}
		for _, partition := range chosen {
			p := resetPartition{Group: o.Group, Topic: t.Topic, Partition: partition, DryRun: !o.Execute}
			if at, ok := committed.Lookup(t.Topic, partition); ok && at.At >= 0 {
				p.Committed = &at.At
			}
			if o.Shift != 0 && p.Committed == nil {
				n.printf("%s/%d has no committed offset that could be shifted", t.Topic, partition)
				continue
			}
			of, within := spans[t.Topic][partition], false
			if p.New, within = o.target(p.Committed, of, since[partition]); !within {
				edge := "begins"
				if p.New == of.end {
					edge = "ends"
				}
				n.printf("%s/%d %s at offset %d", t.Topic, partition, edge, p.New)
			}
			list = append(list, p)
		}
	}
	return list, nil
}

// committed returns the offsets of a group.
func (c *connection) committed(ctx context.Context, group string) (kadm.OffsetResponses, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	offsets, err := c.admin.FetchOffsets(ctx, group)
	if err == nil {
		err = offsets.Error()
	}
	if err != nil {
		return nil, fmt.Errorf("ask for the offsets of group %s: %w", group, err)
	}
	return offsets, nil
}

// choose returns partitions that there are, in order.
func (c *connection) selectPartitions(ctx context.Context, of TopicPartitions) ([]int32, error) {
	detail, err := c.lookupTopic(ctx, of.Topic)
	if err != nil {
		return nil, err
	}
	if len(of.Partitions) == 0 {
		return selectPartitions(detail, AnyPartition)
	}
	for _, partition := range of.Partitions {
		if _, err := selectPartitions(detail, partition); err != nil {
			return nil, err
		}
	}
	return slices.Compact(slices.Sorted(slices.Values(of.Partitions))), nil
}

// target returns where the group shall go on in a partition: as near to what is asked for as there are offsets, and whether that
// is it. since is the offset of the first record that is not older than To, when that is a time.
func (o *ResetGroupOptions) target(committed *int64, of span, since int64) (offset int64, within bool) {
	switch at, named := o.To.Offset(); {
	case o.Shift != 0:
		by := min(max(o.Shift, of.begin-*committed), of.end-*committed)
		return *committed + by, by == o.Shift
	case named:
		offset = min(max(at, of.begin), of.end)
		return offset, offset == at
	default:
		return min(o.To.FirstOffset(of.begin, of.end, since), of.end), true
	}
}

// commit has the group's coordinator take the new offsets.
func (c *connection) commit(ctx context.Context, group string, list []resetPartition) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	var offsets kadm.Offsets
	for _, p := range list {
		offsets.AddOffset(p.Topic, p.Partition, p.New, -1)
	}
	responses, err := c.admin.CommitOffsets(ctx, group, offsets)
	if errors.Is(err, context.Canceled) {
		err = ErrInterrupted
	}
	if err != nil {
		err = simplifyError(err)
		for i := range list {
			list[i].Error = err.Error()
		}
		return fmt.Errorf("commit the offsets of group %s: %w", group, err)
	}
	var failures []error
	for i := range list {
		p := &list[i]
		response, ok := responses.Lookup(p.Topic, p.Partition)
		switch {
		case !ok:
			response.Err = errMissingResult
		case errors.Is(response.Err, kerr.UnknownMemberID):
			response.Err = errors.New("the group has members again")
		}
		if response.Err != nil {
			p.Error = response.Err.Error()
			failures = append(failures, fmt.Errorf("%s/%d was not reset: %s", p.Topic, p.Partition, p.Error))
		}
	}
	return errors.Join(failures...)
}

func printReset(env Env, list []resetPartition, asJSON bool) error {
	if asJSON {
		return PrintJSON(env.Out, list...)
	}
	var rows []string
	for _, p := range list {
		if p.Error == "" {
			rows = append(rows, fmt.Sprintf("%s\t%d\t%s\t%d", p.Topic, p.Partition, numberOr(p.Committed, "-"), p.New))
		}
	}
	return printTable(env.Out, "TOPIC\tPARTITION\tCOMMITTED\tNEW", rows)
}
