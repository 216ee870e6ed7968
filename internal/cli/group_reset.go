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

// TopicPartitions selects partitions of a topic. If Partitions is empty, it selects all.
type TopicPartitions struct {
	Topic      string
	Partitions []int32
}

// ParseTopicPartitions parses TOPIC or TOPIC:N,... and rejects duplicate topics. Its errors are
// usage errors.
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
			return nil, fmt.Errorf("%q has no topic name", text)
		}
		if slices.ContainsFunc(all, func(other TopicPartitions) bool { return other.Topic == topic }) {
			return nil, fmt.Errorf("topic %s is given more than once", topic)
		}
		all = append(all, t)
	}
	return all, nil
}

// ResetGroupOptions configures ResetGroup.
type ResetGroupOptions struct {
	Brokers []string
	Group   string
	Topics  []TopicPartitions // empty: all topics with a committed offset
	To      offsetspec.Range
	Shift   int64 // unless 0, move the committed offset by this much and ignore To
	Execute bool  // commit the offsets; otherwise only print them
	JSON    bool
}

// resetPartition is the output for one partition.
type resetPartition struct {
	Group     string `json:"group"`
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Committed *int64 `json:"committed_offset"` // null if there is none
	New       int64  `json:"new_offset"`
	DryRun    bool   `json:"dry_run"`
	Error     string `json:"error,omitempty"`
}

// ResetGroup commits new offsets for a group without members and prints them next to the old ones.
// The group need not exist. Rejected commits are returned as an error at the end.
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
		n.printf("group %s does not exist yet; consumers that join it will start at these offsets", o.Group)
	case g.err != nil:
		return fmt.Errorf("reset group %s: %w", o.Group, g.err)
	case len(g.members) > 0:
		return fmt.Errorf("group %s has active members, which would ignore the reset; stop them first: %s", o.Group, formatMembers(g.members))
	}
	list, err := c.planReset(ctx, n, o)
	if ctx.Err() != nil {
		return ErrInterrupted
	}
	if err != nil {
		return err
	}
	if len(list) == 0 {
		return fmt.Errorf("group %s has no committed offsets in the selected topics; use --topic and --to", o.Group)
	}
	if o.Execute {
		err = c.commit(ctx, o.Group, list)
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

// planReset computes the new offset of each partition.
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
				n.printf("%s/%d has no committed offset to shift", t.Topic, partition)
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

// committed returns a group's committed offsets.
func (c *connection) committed(ctx context.Context, group string) (kadm.OffsetResponses, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	offsets, err := c.admin.FetchOffsets(ctx, group)
	if err == nil {
		err = offsets.Error()
	}
	if err != nil {
		return nil, fmt.Errorf("fetch offsets of group %s: %w", group, err)
	}
	return offsets, nil
}

// selectPartitions checks that the selected partitions exist and returns them sorted.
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

// target returns a partition's new offset, clamped to its log, and whether the requested offset was
// within the log. since is the offset at To.From if To is a time.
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

// commit commits the new offsets and records failures in list.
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
		return fmt.Errorf("commit offsets of group %s: %w", group, err)
	}
	var failures []error
	for i := range list {
		p := &list[i]
		response, ok := responses.Lookup(p.Topic, p.Partition)
		switch {
		case !ok:
			response.Err = errMissingResult
		case errors.Is(response.Err, kerr.UnknownMemberID):
			response.Err = errors.New("a member has joined the group")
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
